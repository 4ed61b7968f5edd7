// Package mailmodel is the property test of mail. From a seed, it generates domains, addresses, filters, lists and
// messages (generate.go), and predicts where each message must arrive (model.go). It sends them through a manager and a
// node (cluster.go), plays the rest of the world (outside.go), and compares (check.go). Contact forms follow (forms.go).
//
// It runs commands with "on SERVER COMMAND...", where SERVER is manager or web1. The manager must send outside mail to
// the address that ends in 240, its rspamd must ask the resolver there, and [SpamRule] must be in rspamd.local.lua.
package mailmodel

import (
	"fmt"
	"log"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// SpamRule makes spam of the messages that ask for it, and outweighs rspamd's opinion of the others. For the GTUBE strings,
// rspamd would skip all other checks.
const SpamRule = `rspamd_config.MODEL_SPAM = {
  score = 100,
  callback = function(task) return task:get_header("X-Unwanted") == "true" end,
}
rspamd_config.MODEL_HAM = {
  score = -100,
  callback = function(task) return task:get_header("X-Unwanted") == "false" end,
}
`

// A test runs a scenario on a cluster.
type test struct {
	*scenario
	outside *outside
	servers map[string]string // IP addresses by name
	wait    time.Duration     // for one event
	keys    map[string]string // DKIM records by domain
	hosted  []string          // all domains of the cluster, also those of other seeds
	earlier int               // how many messages the outside has from other seeds
	faults  map[string]bool
}

// Main runs one of these commands, and ends the process with status 1 after any fault:
//
//	rule                               print [SpamRule]
//	WAIT BLOCK MANAGER NODE SEED...    test the scenario of each seed
//
// WAIT is how long to wait for an event. BLOCK, such as "127.20.0.", begins the local addresses that end in 240 to 244.
func Main(args []string) {
	log.SetFlags(log.Ltime)
	if len(args) == 1 && args[0] == "rule" {
		fmt.Print(SpamRule)
		return
	}
	if len(args) < 5 {
		log.Fatal("usage: mailmodel rule | WAIT BLOCK MANAGER NODE SEED...")
	}
	o, failed := startOutside(args[1]), false
	for _, seed := range args[4:] {
		log.SetPrefix("seed " + seed + ": ")
		t := &test{
			scenario: generate(must(strconv.ParseUint(seed, 10, 32)), args[1]), wait: must(time.ParseDuration(args[0])),
			outside: o, earlier: len(o.deliveries()), servers: map[string]string{"manager": args[2], "web1": args[3]},
			keys: map[string]string{}, faults: map[string]bool{},
		}
		if t.run(); len(t.faults) > 0 {
			faults := strings.Join(slices.Sorted(maps.Keys(t.faults)), "\n") // An excerpt of the output has only its end.
			log.Printf("the settings:\n%s%d faults:\n%s", t.settings(), len(t.faults), faults)
			failed = true
		} else {
			fmt.Printf("seed %s passed: %d messages, %d arrivals\n", seed, len(t.messages), len(t.arrivals))
		}
	}
	if failed {
		os.Exit(1)
	}
}

// The stages of a test, after each of which it compares.
type stage int

const (
	whileFull stage = iota
	withRoom
	released
)

func (t *test) run() {
	log.Print("setting up")
	t.setUp()

	log.Print("sending")
	t.complete()
	t.sendAll()
	t.settle(nil)
	log.Print("retrying while mailboxes are full")
	t.retry()
	t.retry()
	t.compare(whileFull)

	log.Print("making room")
	for _, a := range t.accounts {
		if a.full {
			t.mail("", "edit", a.name, "--quota", "1G")
		}
	}
	t.until("no mail is deferred", func() bool { // Dovecot notices a change within a second.
		t.retry()
		return len(t.queueFiles()) == 0
	})
	t.compare(withRoom)

	log.Print("releasing spam")
	t.mail("", "release", "--spam")
	t.retry()
	t.compare(released)
	for _, name := range []string{t.domains[0], pick(t.scenario, t.accounts...).name, pick(t.scenario, t.accounts...).name} {
		t.compareLog(released, name)
	}
	t.inspectOutside()

	log.Print("sending forms")
	t.checkForms()
}

// complete adds the date to all messages, and the signatures of strangers.
func (t *test) complete() {
	var jobs []dkimJob
	var signed []*message
	for _, m := range t.messages {
		m.text = "Date: " + time.Now().Format(time.RFC1123Z) + "\n" + m.text
		if m.source == "stranger" && m.signer != "" {
			jobs, signed = append(jobs, dkimJob{[]byte(m.text), m.signer}), append(signed, m)
		}
	}
	for i, header := range t.outside.dkim(jobs, nil) {
		signed[i].text = header + signed[i].text
	}
}

// sendAll sends a few messages at a time. Those for full mailboxes go first and alone, since a node accepts them if the
// manager is too busy to answer.
func (t *test) sendAll() {
	const clients = 4
	var mu sync.Mutex
	send := func(m *message) {
		refused := t.send(m)
		mu.Lock()
		defer mu.Unlock()
		if !maps.Equal(refused, t.refused[m]) {
			t.fault("refused %v, want %v: %s", refused, t.refused[m], m)
		}
	}
	rest := make(chan *message, len(t.messages))
	for _, m := range t.messages {
		if slices.Contains(slices.Collect(maps.Values(t.refused[m])), 452) {
			send(m)
		} else {
			rest <- m
		}
	}
	close(rest)
	var all sync.WaitGroup
	for range clients {
		all.Go(func() {
			for m := range rest {
				send(m)
			}
		})
	}
	all.Wait()
}

// fault reports a difference from the model once, though later stages may find it again.
func (t *test) fault(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !t.faults[text] {
		t.faults[text] = true
		log.Print(text)
	}
}

// feed runs a program between two pipes, and returns its output.
func feed(input, program string, args ...string) string {
	var messages strings.Builder
	cmd := exec.Command(program, args...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &messages
	out, err := cmd.Output()
	if err != nil {
		log.Fatalf("%.200s: %v\n%s", cmd, err, &messages)
	}
	return string(out)
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
