package sequence

import (
	"bufio"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"

	"iwx/lib/sys/testenv"
)

// This file adds changes of role to a sequence. They must leave every account as it is, and after every step, all servers
// must have the same users and serve the same sites.

// The script owns the servers' daemons, so it makes the changes. A request to it is a line on standard output, with one
// of these words and the root directory of a node. It answers with a line on standard input when it is done.
const (
	SwitchOver = "switch-over"
	FailOver   = "fail-over"
	Replace    = "replace" // The answer has the root directory and the address of the new server.
)

type server struct{ root, address string }

// firstServers returns the manager, the standby and the other node, in the order that cluster.servers keeps.
func firstServers() []server {
	return []server{
		{os.Getenv("M"), os.Getenv("MGR2")},
		{os.Getenv("W1"), os.Getenv("N1")},
		{os.Getenv("W2"), os.Getenv("N2")},
	}
}

func (c *cluster) managerAddress() string {
	if c.servers == nil {
		return os.Getenv("MGR2")
	}
	return c.servers[0].address
}

// withRoleChanges inserts a change after every second step. Each kind comes once before any comes again.
func withRoleChanges(seed uint64, steps []step) []step {
	random := rand.New(rand.NewPCG(seed, 1))
	changes := []operation{
		{name: SwitchOver, do: func(r *run) { r.changeManager(SwitchOver) }},
		{name: FailOver, do: func(r *run) { r.changeManager(FailOver) }},
		{name: Replace, do: (*run).replaceNode},
	}
	var mixed []step
	var turns []int
	for pair := range slices.Chunk(steps, 2) {
		if len(turns) == 0 {
			turns = random.Perm(len(changes))
		}
		mixed = append(mixed, pair...)
		mixed = append(mixed, step{changes[turns[0]], random.Uint64()})
		turns = turns[1:]
	}
	return mixed
}

// ask has the script change a server, and returns its answer.
func (r *run) ask(request string, node server) string {
	r.commands = append(r.commands, "# "+request+" "+node.root)
	fmt.Println(request, node.root)
	answer, err := bufio.NewReader(os.Stdin).ReadString('\n')
	check(err)
	return strings.TrimSpace(answer)
}

func (r *run) changeManager(request string) {
	r.ask(request, r.servers[1])
	r.servers[0], r.servers[1] = r.servers[1], r.servers[0]
	check(os.Setenv("IWX_ROOT", r.servers[0].root))
	r.look() // The step has named no account that it may change.
}

func (r *run) replaceNode() {
	root, address, _ := strings.Cut(r.ask(Replace, r.servers[2]), " ")
	r.servers[2] = server{root, address}
	r.look()
}

// checkServers fails unless the nodes replay the whole queue, and then have the manager's users and serve its sites.
func (r *run) checkServers() {
	if r.servers == nil {
		return
	}
	must("iwx-queue wait --wait-timeout %s", testenv.Wait())
	const listUsers = "grep -s :/srv/iwx/ %s/etc/passwd | sort"
	users := must(listUsers, r.servers[0].root)
	for _, node := range r.servers[1:] {
		if got := must(listUsers, node.root); got != users {
			failf("%s has the users\n%sinstead of\n%s", node.root, got, users)
		}
		for _, site := range r.now.parts("", "sites") {
			r.checkServed(node, site)
		}
	}
}

func (r *run) checkServed(node server, site fact) {
	want := "200 " + r.now.get(site, "data")
	if r.now.isOffline(site) {
		want = "403 This site is suspended."
	}
	deadline := time.Now().Add(testenv.Wait())
	for {
		got := request(node.address, site.name, "/data.txt")
		if strings.HasPrefix(got, want) {
			return
		}
		if time.Now().After(deadline) {
			failf("%s answers %.300q on %s instead of %q", site.name, got, node.root, want)
		}
		time.Sleep(50 * time.Millisecond) // The web server may be reloading.
	}
}
