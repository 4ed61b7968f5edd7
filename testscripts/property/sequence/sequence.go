// Package sequence runs random operations on several accounts with the real tools and servers, and kills some of them
// halfway. After each one it checks that
//
//   - other accounts are unchanged, and a new owner of a domain has nothing of the previous one;
//   - an operation followed by its inverse gives the same description and data;
//   - every active site serves a page that writes to its databases, and suspensions are in force;
//   - each site's SQLite database is intact, and no site serves a directory that was closed where it came from;
//   - whatever was lost was named by the command, and that includes each of the administrator's DNS records;
//   - no customer has a secret of another, can read it or can log in with it, unless a command has named it. Each
//     account has one in every place of places.go, and handover.go says what the commands name. That holds while each
//     customer has given everybody all rights to whatever they own;
//   - no customer is signed for the domain of another, and the queued mail of a suspended or deleted one is held.
//
// With -roles, every third step is a switchover, a failover or the replacement of a node; see roles.go.
//
// It shrinks a failing sequence, and prints the commands that remain.
package sequence

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Main is the command "sequence [FLAG...]" of a script that has started the servers of the manager at $IWX_ROOT.
func Main(args []string) {
	flags := flag.NewFlagSet("sequence", flag.ExitOnError)
	first := flags.Uint64("seed", 1, "the first seed")
	count := flags.Uint64("seeds", 1, "the number of seeds")
	length := flags.Int("steps", 20, "the number of steps for each seed")
	each := flags.Bool("each", false, "run every operation in turn, instead of random ones")
	only := flags.String("operations", "", "run these operations in turn after creating two accounts, such as add-site,split")
	roles := flags.Bool("roles", false, "also change the servers' roles, with the help of the script's command account-history")
	limit := flags.Duration("for", time.Hour, "start no further step after this time")
	shrinking := flags.Duration("shrink", 2*time.Minute, "the time to spend on shrinking a failure")
	_ = flags.Parse(args)
	log.SetFlags(0)
	checkSettings()
	makeRepository()

	c := &cluster{took: map[string]time.Duration{}, done: map[string]int{}}
	if *roles {
		c.servers = firstServers()
	}
	end, failed := time.Now().Add(*limit), false
	for seed := *first; seed < *first+*count && time.Now().Before(end); seed++ {
		steps := generate(seed, *each)
		if *only != "" {
			steps = named(seed, strings.Split(*only, ","))
		}
		if *roles {
			steps = withRoleChanges(seed, steps)
		}
		if *each || *only != "" {
			*length = len(steps)
		}
		r := c.play(steps, *length, end)
		fmt.Printf("seed %d: %d steps, %d killed\n", seed, len(r.played), r.kills)
		if r.failure != nil {
			failed, r = true, c.shrink(r, time.Now().Add(*shrinking))
			log.Printf("seed %d fails after\n\t%s\n%s\nThe last step printed:\n%s", seed, strings.Join(r.commands, "\n\t"), r.failure.text, r.said)
		}
	}
	for _, o := range operations() {
		if *each && !failed && c.done[o.name] == 0 {
			log.Fatalf("operation %s found no suitable account", o.name)
		}
	}
	if fmt.Println(c.done); failed {
		os.Exit(1)
	}
}

// A step is an operation, and the seed of its choices. It chooses among the accounts that exist when its turn comes,
// and is skipped if none is suitable. Any part of a sequence can therefore run by itself.
type step struct {
	operation
	seed uint64
}

func generate(seed uint64, each bool) []step {
	random, all := rand.New(rand.NewPCG(seed, 0)), operations()
	var weighted []operation
	for _, o := range all {
		weighted = append(weighted, slices.Repeat([]operation{o}, o.weight)...)
	}
	steps := []step{{all[0], random.Uint64()}, {all[0], random.Uint64()}} // two customers
	if each {
		for _, o := range all[1:] {
			if o.name == "clone" { // To save time, the copy is the second customer.
				steps[1].operation = o
				continue
			}
			if o.name == "delete-site" { // The split has taken the additional site away.
				steps = append(steps, step{all[1], random.Uint64()})
			}
			steps = append(steps, step{o, random.Uint64()})
		}
		return steps
	}
	for range 100_000 {
		steps = append(steps, step{weighted[random.IntN(len(weighted))], random.Uint64()})
	}
	return steps
}

// named returns the steps that create two customers, and then one for each name of an operation.
func named(seed uint64, names []string) []step {
	random, all := rand.New(rand.NewPCG(seed, 0)), operations()
	var steps []step
	for _, name := range append([]string{"add", "add"}, names...) {
		at := slices.IndexFunc(all, func(o operation) bool { return o.name == name })
		if at < 0 {
			log.Fatalf("there is no operation %q; see testscripts/property/sequence/operations.go", name)
		}
		steps = append(steps, step{all[at], random.Uint64()})
	}
	return steps
}

// cluster is what outlasts a sequence.
type cluster struct {
	servers []server // with -roles; the manager comes first

	runs int
	took map[string]time.Duration // by each verb, the last time
	done map[string]int           // the number of steps of each operation
}

// run is one sequence.
type run struct {
	*cluster
	suffix   string // of its names, since deleted accounts leave homes and snapshots behind
	now      world
	snapshot world // at the time of the last one
	played   []step
	commands []string
	kills    int
	failure  *failure

	secrets   map[string]*secret // by their text
	sightings []sighting         // at the time of the last check
	splits    map[fact]origin    // by the site in its new account
	uids      map[uint32]bool    // all that its customers have had
	leftovers []leftover
	queued    []queuedMessage
	grants    []grant

	// opened has the databases that each login opens, while the server has these privileges.
	opened     map[databaseLogin][]string
	privileges string

	// These belong to the current step.
	seed        uint64
	users       []string // the accounts that it may change
	said        string   // its commands and their output
	secretsMade int
	planted     string // the new account, which must have a secret in every place
}

// A failure ends a run, and skip a step. Both travel as panics.
type (
	failure struct{ rule, text string }
	skip    struct{}
)

func failf(format string, args ...any) { panic(&failure{format, fmt.Sprintf(format, args...)}) }

func check(err error) {
	if err != nil {
		failf("%v", err)
	}
}

// play runs up to length steps on an empty cluster, and empties it again.
func (c *cluster) play(steps []step, length int, end time.Time) *run {
	c.runs++
	r := &run{cluster: c, suffix: fmt.Sprint("0", c.runs)}
	r.secrets, r.splits, r.uids = map[string]*secret{}, map[fact]origin{}, map[uint32]bool{}
	for _, s := range steps {
		if len(r.played) < length && r.failure == nil && time.Now().Before(end) {
			r.try(s)
		}
	}
	if r.queued != nil {
		must("postsuper -c $IWX_ROOT/etc/postfix -d ALL")
	}
	r.deleteAccounts()
	r.deleteAccounts() // An account keeps a zone as long as another has a site in it.
	return r
}

func (r *run) deleteAccounts() {
	users, _, _ := execute("iwx-account list -H -o user", 0)
	for _, user := range strings.Fields(users) {
		if out, _, err := execute("iwx-account delete --purge --yes "+user, 0); err != nil && r.failure == nil {
			r.failure = &failure{text: "cannot clean up: " + out}
		}
	}
}

func (r *run) try(s step) {
	defer func() {
		switch cause := recover().(type) {
		case skip:
			return
		case *failure:
			r.failure = cause
		case nil:
		default:
			panic(cause)
		}
		r.played = append(r.played, s)
		r.done[s.name]++
	}()
	r.seed, r.users, r.said = s.seed, nil, ""
	r.secretsMade, r.planted = 0, ""
	s.do(r)
	r.checkSecrets()
	if r.planted != "" {
		r.checkPlanted(r.planted)
	}
	r.checkMail()
	r.visit()
	r.checkServers()
}

// shrink drops ever smaller groups of steps, as long as the same check fails without them.
func (c *cluster) shrink(r *run, end time.Time) *run {
	for size := len(r.played) / 2; size > 0; size /= 2 {
		for at := len(r.played) - 1 - size; at >= 0 && time.Now().Before(end); at = min(at, len(r.played)-1) - size {
			shorter := c.play(slices.Delete(slices.Clone(r.played), at, at+size), len(r.played), end)
			if shorter.failure != nil && shorter.failure.rule == r.failure.rule {
				r = shorter
			}
		}
	}
	return r
}

// roll returns a number below n that depends only on the step and the question.
func (r *run) roll(question string, n int) int {
	sum := sha256.Sum256(fmt.Append(nil, r.seed, strings.ReplaceAll(question, r.suffix, "")))
	return int(binary.BigEndian.Uint32(sum[:])) % n
}

// pick chooses an option. Removing the other options does not change its choice, which helps to shrink.
func (r *run) pick(options ...string) string {
	if len(options) == 0 {
		panic(skip{})
	}
	return slices.MinFunc(options, func(a, b string) int { return r.roll(a, 1<<30) - r.roll(b, 1<<30) })
}

// execute runs a command line. If limit is not 0, it kills the command and its children after that time.
func execute(line string, limit time.Duration) (output string, killed bool, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), cmp.Or(limit, 2*time.Minute))
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-ec", line)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	out, err := cmd.CombinedOutput()
	return string(out), limit > 0 && err != nil && ctx.Err() != nil, err
}

// must runs a command line that has to succeed.
func must(format string, args ...any) string {
	out, _, err := execute(fmt.Sprintf(format, args...), 0)
	if err != nil {
		failf(format+": %v\n%s", append(args, err, out)...)
	}
	return out
}

// prepare runs a command line that is never killed, and is checked together with the next one.
func (r *run) prepare(format string, args ...any) {
	r.commands = append(r.commands, fmt.Sprintf(format, args...))
	r.said += must(format, args...)
}

// do runs a command, and checks what it has changed. Now and then it kills the command and repeats it, as an
// administrator would. The repetition may find the work done and fail, so the caller checks the result.
func (r *run) do(format string, args ...any) (killed bool) {
	line, limit, start := fmt.Sprintf(format, args...), time.Duration(0), time.Now()
	if r.roll("kill "+format, 6) == 0 {
		limit = cmp.Or(r.took[format], 300*time.Millisecond) * time.Duration(15+r.roll("when", 80)) / 100
	}
	out, killed, err := execute(line, limit)
	if killed {
		r.kills++
		r.commands = append(r.commands, fmt.Sprintf("%s # killed after %s", line, limit.Round(time.Millisecond)))
		r.said += out
		r.checkOthers(observe())
		out, _, _ = execute(line, 0)
	} else {
		r.took[format] = time.Since(start)
	}
	r.commands, r.said = append(r.commands, line), r.said+"$ "+line+"\n"+out
	if err != nil && !killed {
		failf(format+": %v", append(args, err)...)
	}
	before := r.now
	if r.look(); !killed {
		r.checkLosses(before, line+"\n"+out)
		r.checkRecords(before, line+"\n"+out)
	}
	return killed
}
