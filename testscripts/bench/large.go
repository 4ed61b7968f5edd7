package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	domain "iwx/lib/cluster"
	"iwx/lib/dns"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/testscripts/fixtures/load"
)

// size is that of a cluster with its history. The nodes are in the state only: none runs.
type size struct {
	nodes, sites, zones, entries, attempts int // zones have records of the administrator
}

// largeSize is ten times the usual size.
func largeSize() size {
	return size{nodes: load.Count(50), sites: load.Count(3000), zones: load.Count(1000), entries: load.Count(100_000), attempts: load.Count(50) * load.Count(10_000)}
}

// joining is the number of nodes that replay the baseline.
const joining = 12

// The most that something may cost on the large cluster, as a multiple of its cost on one of a tenth of the size.
const (
	forAll = 12 // for what handles every site or record
	forOne = 2  // for one more site, record or command
)

// cost holds the resources used by a command, and then by the manager's daemon until it is idle.
type cost struct {
	cpu    time.Duration // of both, with the programs that they run
	own    time.Duration // of both, without those programs
	daemon time.Duration // of the daemon, with its programs
	ticked time.Duration // of these programs: the only part that is counted in ticks
	memory int64         // bytes, of the command
}

// large compares what operations cost on a large cluster and on one of a tenth of its size. The processor time depends
// less on what else the machine does than the time that passes.
func (b *bench) large() error {
	whole := largeSize()
	tenth := size{nodes: whole.nodes/10 + 1, sites: whole.sites/10 + 1, zones: whole.zones/10 + 1, entries: whole.entries/10 + 1, attempts: whole.attempts / 10}
	sizes := [2]size{tenth, whole}
	var clusters [2]*cluster
	for i, n := range sizes {
		c, err := b.startCluster(fmt.Sprintf("large-%d", i), 0, "[dns]\nprovider = \"bind\"\n[site]\nweb_server = \"apache2\"\n")
		if c != nil {
			defer c.stop()
		}
		if err == nil {
			err = c.grow(i, n)
		}
		if err != nil {
			return err
		}
		clusters[i] = c
	}
	table := ""
	for _, op := range operations() {
		costs, err := costsOf(op, clusters)
		if err != nil {
			return fmt.Errorf("%s: %w", op.name, err)
		}
		for i, is := range costs {
			b.report(fmt.Sprintf("%s, %d sites", op.name, sizes[i].sites), "", "%s, %s of it for the daemon, %d MiB", short(is.cpu), short(is.daemon), is.memory>>20)
		}
		table += fmt.Sprintf("| %s | %s | %d | %s |\n", op.name, compared(costs[0].cpu, costs[1].cpu), op.most, compared(costs[0].own, costs[1].own))
	}
	fmt.Printf("\n%d nodes, %d sites, %d zones with changes, %d entries, %d attempts, and a tenth of that:\n\n", whole.nodes, whole.sites, whole.zones, whole.entries, whole.attempts)
	fmt.Print("| processor time | a tenth | all | ratio | at most | without the programs that iwx starts: a tenth | all | ratio |\n|---|---|---|---|---|---|---|---|\n")
	fmt.Print(table)
	return nil
}

// compared returns three cells of a table: two times and their ratio.
func compared(small, large time.Duration) string {
	return fmt.Sprintf("%s | %s | %.1f", figure(small), figure(large), float64(large)/float64(max(small, time.Millisecond)))
}

// operation is a task of an administrator on the manager.
type operation struct {
	name  string
	most  int // of the ratio
	runs  int // the median counts
	stdin string
	args  []string // nil: the daemon starts. A # stands for the number of the run
}

// operations returns what is measured, in order. The state has the sites, and the first ones make what belongs to them.
func operations() []operation {
	var more strings.Builder
	for i := range load.Count(100) {
		fmt.Fprintf(&more, "more%d.example\n", i)
	}
	return []operation{
		{"start of iwx-queued, all zones are new", forAll, 1, "", nil},
		{"iwx-site sync --all, all sites are new", forAll, 1, "", []string{"iwx-site", "sync", "--all"}},
		{"iwx-site sync --all", forAll, 1, "", []string{"iwx-site", "sync", "--all"}},
		{"iwx-site list", forAll, 1, "", []string{"iwx-site", "list", "-H"}},
		{"iwx-queue list --all", forAll, 1, "", []string{"iwx-queue", "list", "--all"}},
		{"iwx-queue history --all", forAll, 1, "", []string{"iwx-queue", "history", "--all"}},
		{"iwx-dns check", forAll, 3, "", []string{"iwx-dns", "check", "-H"}},
		{"start of iwx-queued", forAll, 1, "", nil},
		{"iwx-site add, one more", forOne, 7, "", []string{"iwx-site", "add", "one#.example"}},
		{"iwx-site edit", forOne, 7, "", []string{"iwx-site", "edit", "site0.example", "--alias", "alias#.example"}},
		{"iwx-dns add", forOne, 7, "", []string{"iwx-dns", "add", "site0.example", "@", "TXT", "record #"}},
		{"iwx-queue add", forOne, 7, "", []string{"iwx-queue", "add", "--", "/bin/true", "#"}},
		{fmt.Sprintf("iwx-node status, %d nodes join", joining), forOne, 7, "", []string{"iwx-node", "status"}},
		// The last one: afterwards the small cluster has more than a tenth of the sites.
		{"iwx-site add --from, 100 more", forOne, 1, more.String(), []string{"iwx-site", "add", "--from", "-"}},
	}
}

// grow gives a new cluster its services and its size, and leaves its daemon ended. Clusters that run at the same time
// have different numbers.
func (c *cluster) grow(number int, n size) error {
	if err := c.services(number); err != nil {
		return err
	}
	if _, err := c.tool("manager", nil, "iwx-site", "add", pattern+".example"); err != nil {
		return err
	}
	if err := c.endManager(); err != nil { // it would act on each commit
		return err
	}
	return c.fill(n)
}

// endManager ends the manager's daemon, if it runs.
func (c *cluster) endManager() error {
	manager := c.procs[0]
	if manager.ProcessState != nil {
		return nil
	}
	if err := manager.Process.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	_ = manager.Wait() // its exit code does not matter
	return nil
}

// costsOf returns the cost of an operation on each cluster. They take turns: on a busy machine, the same work takes
// half as long again a minute later.
func costsOf(op operation, clusters [2]*cluster) (costs [2]cost, err error) {
	var runs [2][]cost
	args := op.args
	for run := range load.Count(op.runs) {
		op.args = nil
		for _, arg := range args {
			op.args = append(op.args, strings.ReplaceAll(arg, "#", strconv.Itoa(run)))
		}
		for i, c := range clusters {
			is, err := c.cost(&op)
			if err != nil {
				return costs, err
			}
			runs[i] = append(runs[i], is)
		}
	}
	return [2]cost{medianCost(runs[0]), medianCost(runs[1])}, nil
}

// medianCost returns the cost of the middle one of an operation's runs. For the daemon's programs it takes the mean:
// proc(5) rounds their sum down to ticks, and what one run loses by that counts in the next.
func medianCost(costs []cost) cost {
	var ticked time.Duration
	for _, is := range costs {
		ticked += is.ticked / time.Duration(len(costs))
	}
	slices.SortFunc(costs, func(a, b cost) int { return cmp.Compare(a.cpu-a.ticked, b.cpu-b.ticked) })
	is := costs[len(costs)/2]
	is.cpu, is.daemon, is.ticked = is.cpu-is.ticked+ticked, is.daemon-is.ticked+ticked, ticked
	return is
}

// cost runs a command, or starts the daemon again, and waits until the daemon is idle.
func (c *cluster) cost(op *operation) (is cost, err error) {
	if op.args == nil {
		if err := c.endManager(); err != nil {
			return is, err
		}
		again, err := c.daemon("manager")
		if err != nil {
			return is, err
		}
		c.procs[0] = again
		c.procs = c.procs[:len(c.procs)-1]
	}
	pid := c.procs[0].Process.Pid
	var before, ownBefore time.Duration
	if op.args != nil {
		if before, err = childrenTime(pid); err != nil {
			return is, err
		}
		if ownBefore, err = ownTime(pid); err != nil {
			return is, err
		}
		// A command inherits the peak of this process's memory: reset that, proc_pid_clear_refs(5).
		debug.FreeOSMemory()
		if err := os.WriteFile("/proc/self/clear_refs", []byte("5"), 0); err != nil {
			return is, err
		}
		cmd := c.command("manager", op.args...)
		var stderr bytes.Buffer
		cmd.Stdin, cmd.Stderr = strings.NewReader(op.stdin), &stderr
		is.own, err = runForOwnTime(cmd)
		if exit := (*exec.ExitError)(nil); err != nil && !(errors.As(err, &exit) && exit.ExitCode() == 3) { // no node runs
			return is, fmt.Errorf("%w: %s", err, &stderr)
		}
		is.cpu = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
		is.memory = cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss << 10
	}
	if err := untilIdle(pid); err != nil {
		return is, err
	}
	ownAfter, err := ownTime(pid)
	if err != nil {
		return is, err
	}
	after, err := childrenTime(pid)
	is.ticked = after - before
	is.daemon = ownAfter - ownBefore + is.ticked
	is.own += ownAfter - ownBefore
	is.cpu += is.daemon
	return is, err
}

// childrenTime returns the processor time of the children that a process has waited for, in whole ticks.
func childrenTime(pid int) (time.Duration, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(text), ") ") // fields 3 and on, proc_pid_stat(5)
	var user, system time.Duration
	_, err = fmt.Sscan(strings.Join(strings.Fields(rest)[16-3:], " "), &user, &system)
	const tick = 10 * time.Millisecond // USER_HZ, time(7)
	return (user + system) * tick, err
}

// ownTime returns the processor time of a process without that of its children, clock_getcpuclockid(3).
func ownTime(pid int) (time.Duration, error) {
	const scheduled = 2 // CPUCLOCK_SCHED of Linux
	var t unix.Timespec
	err := unix.ClockGettime(int32(^pid<<3|scheduled), &t)
	return time.Duration(t.Nano()), err
}

// runForOwnTime runs a command, and returns its ownTime. It reads that before the process is reaped: wait4(2)
// returns only the sum with the children.
func runForOwnTime(cmd *exec.Cmd) (own time.Duration, err error) {
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	for err = unix.EINTR; err == unix.EINTR; {
		err = unix.Waitid(unix.P_PID, cmd.Process.Pid, new(unix.Siginfo), unix.WEXITED|unix.WNOWAIT, nil)
	}
	if err == nil {
		own, err = ownTime(cmd.Process.Pid)
	}
	return own, cmp.Or(err, cmd.Wait())
}

// fill writes nodes with their history, sites and zones into the manager's state.
func (c *cluster) fill(n size) error {
	ctx, now := context.Background(), time.Now()
	store, err := state.OpenAt(ctx, host.At(filepath.Join(c.dir, "manager")))
	if err != nil {
		return err
	}
	defer store.Close()
	body, err := (&queue.Command{Argv: []string{"apt-get", "-y", "install", "php-gd"}, QueuedBy: "root", QueuedAt: now}).Encode()
	if err != nil {
		return err
	}
	drafts := make([]state.Draft, n.entries)
	for i := range drafts {
		drafts[i] = state.Draft{Kind: queue.KindCommand, Targets: queue.Members(), Body: body}
		if i%10 == 0 {
			drafts[i].Targets.Scope = queue.ScopeBaseline
		}
	}
	if _, err := store.Append(ctx, drafts...); err != nil {
		return err
	}
	head, err := store.Head(ctx)
	if err != nil {
		return err
	}
	others := []string{} // nodes with the attempts of the first
	for i := range n.nodes + joining {
		id, done := fmt.Sprintf("n%d", i), head.Seq
		if i >= n.nodes {
			done = head.Seq / 2
		}
		token := &domain.Token{ID: id, Name: "web" + id, Hash: []byte{1}, From: domain.FromNow, CreatedAt: now, ExpiresAt: now.Add(time.Hour)}
		if err := store.AddToken(ctx, token); err != nil {
			return err
		}
		err := store.Admit(ctx, id, func(t *domain.Token, _ []domain.Node, _ uint64) (*domain.Admitted, error) {
			return &domain.Admitted{Node: domain.Node{ID: id, Name: t.Name, Membership: domain.Member, MachineID: id, Start: head.Seq + 1, JoinedAt: now}}, nil
		})
		if err != nil {
			return err
		}
		var attempts []domain.Attempt
		if i == 0 {
			for j := range n.attempts / n.nodes {
				attempts = append(attempts, domain.Attempt{Epoch: 1, Seq: head.Seq - uint64(j), Attempt: 1, Started: now.UnixMilli(), Ended: now.UnixMilli(), Outcome: domain.OutcomeDone})
			}
		} else if i < n.nodes {
			others = append(others, id)
		}
		if err := store.SaveReport(ctx, id, now, domain.Status{State: domain.StateCurrent, Epoch: 1, Done: done, Head: head.Seq}, attempts); err != nil {
			return err
		}
	}
	if err := store.CopyAttempts(ctx, "n0", others); err != nil {
		return err
	}
	return fillSites(ctx, store, n)
}

// pattern is the name of a site that was made by the tool. Others are copies of it.
const pattern = "pattern"

// fillSites writes copies of the first site, and gives the zones of some a record of the administrator.
func fillSites(ctx context.Context, store *state.Store, n size) error {
	first, err := store.SiteNamed(ctx, pattern+".example")
	if err != nil {
		return err
	}
	text, err := json.Marshal(first.Spec)
	if err != nil {
		return err
	}
	change := state.SiteChange{LastUID: first.UID + uint32(n.sites), WebServer: "apache2", Specs: make([]site.Spec, n.sites)}
	for i := range change.Specs {
		spec := &change.Specs[i]
		if err := json.Unmarshal([]byte(strings.ReplaceAll(string(text), pattern, fmt.Sprintf("site%d", i))), spec); err != nil {
			return err
		}
		spec.UID = first.UID + uint32(i+1)
	}
	if _, err := store.ChangeSites(ctx, &change); err != nil {
		return err
	}
	// The state commits together what is written at the same time.
	var zones sync.WaitGroup
	errs := make([]error, n.zones)
	for i := range errs {
		zones.Go(func() {
			set := dns.Set{Name: dns.Apex, Type: "MX", TTL: dns.DefaultTTL, Data: []string{"10 mail.example.net."}}
			errs[i] = store.PutZone(ctx, &dns.Zone{Name: change.Specs[i].Domain, Sets: []dns.Set{set}})
		})
	}
	zones.Wait()
	return errors.Join(errs...)
}

// serviceFiles configure a BIND that runs and an apache2 that does not, as on Debian, below the manager's root. Apache
// has the modules that the built-in template uses for sites without a certificate.
func serviceFiles() map[string]string {
	const key = "key rndc { algorithm hmac-sha256; secret \"aXd4\"; };\n"
	return map[string]string{
		"etc/bind/named.conf":         "include \"ROOT/etc/bind/named.conf.options\";\ninclude \"ROOT/etc/bind/named.conf.local\";\n" + key + "controls { inet 127.0.0.2 port 295NUMBER allow { any; } keys { rndc; }; };\n",
		"etc/bind/named.conf.options": "options {\n\tdirectory \"ROOT/var/cache/bind\";\n\tport 530NUMBER;\n\tlisten-on { 127.0.0.2; };\n\tlisten-on-v6 { none; };\n\tpid-file none;\n\tsession-keyfile none;\n\trecursion no;\n\tdnssec-validation no;\n};\n",
		"etc/bind/named.conf.local":   "//\n",
		"etc/bind/rndc.conf":          key + "options { default-server 127.0.0.2; default-port 295NUMBER; default-key rndc; };\n",
		"var/cache/bind/keep":         "",
		"srv/iwx/keep":                "",
		"run/apache2/keep":            "",
		"var/log/apache2/keep":        "",
		"etc/apache2/sites-enabled/a": "",
		"etc/apache2/apache2.conf": `ServerName localhost
ServerRoot ROOT/etc/apache2
PidFile ROOT/run/apache2/apache2.pid
DefaultRuntimeDir ROOT/run/apache2
ErrorLog ROOT/var/log/apache2/error.log
User www-data
Group www-data
LoadModule mpm_event_module /usr/lib/apache2/modules/mod_mpm_event.so
LoadModule authz_core_module /usr/lib/apache2/modules/mod_authz_core.so
LoadModule alias_module /usr/lib/apache2/modules/mod_alias.so
LoadModule dir_module /usr/lib/apache2/modules/mod_dir.so
LoadModule rewrite_module /usr/lib/apache2/modules/mod_rewrite.so
LoadModule headers_module /usr/lib/apache2/modules/mod_headers.so
LoadModule expires_module /usr/lib/apache2/modules/mod_expires.so
LoadModule proxy_module /usr/lib/apache2/modules/mod_proxy.so
LoadModule proxy_fcgi_module /usr/lib/apache2/modules/mod_proxy_fcgi.so
Listen 127.0.0.2:80
IncludeOptional sites-enabled/*.conf
`,
	}
}

// services installs apache2 and BIND for the manager, and starts BIND. Its ports end with the number.
func (c *cluster) services(number int) error {
	root := filepath.Join(c.dir, "manager")
	files := serviceFiles()
	// The daemon is already running. In this order, each main file appears after the files that it includes.
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(files))) {
		path, text := filepath.Join(root, name), files[name]
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := atomicfile.Write(path, []byte(strings.NewReplacer("ROOT", root, "NUMBER", strconv.Itoa(number)).Replace(text)), 0o644); err != nil {
			return err
		}
	}
	// named answers only at the addresses of interfaces.
	if out, err := exec.Command("ip", "address", "replace", "127.0.0.2/8", "dev", "lo").CombinedOutput(); err != nil {
		return fmt.Errorf("ip: %w: %s", err, out)
	}
	named := exec.Command("named", "-4", "-f", "-c", filepath.Join(root, "etc/bind/named.conf"))
	named.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := named.Start(); err != nil {
		return err
	}
	c.procs = append(c.procs, named)
	return nil
}
