package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"iwx/testscripts/fixtures/load"
)

const (
	restSettle = 15 * time.Second
	restMinute = time.Minute
)

// checkingProxy is the yardstick: a HAProxy that checks two servers twice a second.
const checkingProxy = `defaults
	mode http
	timeout connect 1s
	timeout client 10s
	timeout server 10s
listen web
	bind 127.0.0.79:80
	option httpchk GET /
	server node1 127.0.1.1:80 check inter 500ms
	server node2 127.0.1.2:80 check inter 500ms
`

// rester is a row of the table: some processes, and what they have used.
type rester struct {
	name, target string
	pids         []int
	used         usage
}

// usage is what processes have used, including the CPU time of the programs that they have run.
type usage struct {
	cpu     time.Duration
	wakeUps int
}

// rest measures what the daemons of an idle cluster with one HTTP policy cost. The clusters of the tools in the
// directories others run at the same time.
func (b *bench) rest(others []string) error {
	_, noProxy := exec.LookPath("haproxy")
	if os.Geteuid() != 0 || noProxy != nil {
		b.report("the cost at rest", "", "not measured: it needs root and haproxy")
		return nil
	}
	return withFreePorts(func() error { return b.restingClusters(append([]string{b.bin}, others...)) })
}

func (b *bench) restingClusters(bins []string) error {
	config := filepath.Join(b.dir, "checking.cfg")
	if err := os.WriteFile(config, []byte(checkingProxy), 0o644); err != nil {
		return err
	}
	shared := &cluster{}
	defer shared.stop()
	proxy := exec.Command("haproxy", "-db", "-f", config)
	for _, cmd := range []*exec.Cmd{exec.Command("/proc/self/exe", "serve", "127.0.1.1"), exec.Command("/proc/self/exe", "serve", "127.0.1.2"), proxy} {
		if err := shared.start(cmd); err != nil {
			return err
		}
	}
	rows := []*rester{{name: "HAProxy that checks two servers", pids: []int{proxy.Process.Pid}}}
	for i, bin := range bins {
		version := &bench{bin: bin, dir: b.dir}
		plain, err := version.startCluster(fmt.Sprint("rest", i), 2, "")
		c := &balanced{cluster: plain}
		if plain != nil {
			defer c.end()
			defer c.endWhenInterrupted()()
		}
		if err != nil {
			return err
		}
		daemons, err := c.balanceHTTP(fmt.Sprint("127.0.0.", 80+i))
		if err != nil {
			return err
		}
		for _, row := range daemons {
			if i > 0 {
				row.name, row.target = row.name+", "+filepath.Base(bin), ""
			}
		}
		rows = append(rows, daemons...)
	}
	time.Sleep(load.Pause(restSettle))
	return b.reportRest(rows)
}

// start starts a program that ends with the cluster.
func (c *cluster) start(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return err
	}
	c.procs = append(c.procs, cmd)
	return nil
}

// balanceHTTP balances HTTP across the nodes, and returns a row for each daemon.
func (c *balanced) balanceHTTP(vip string) ([]*rester, error) {
	for _, args := range [][]string{
		{"iwx-lb", "vip", "add", vip},
		{"iwx-lb", "engine", "haproxy"},
		{"iwx-lb", "add", "http", "--only", "node1,node2", "--slow-start", "0"},
	} {
		if _, err := c.tool("manager", nil, args...); err != nil {
			return nil, err
		}
	}
	daemon := c.command("manager", "iwx-lb", "daemon")
	if err := c.start(daemon); err != nil {
		return nil, err
	}
	if _, err := c.healthy(); err != nil {
		return nil, err
	}
	proxy, err := c.haproxy()
	if err != nil {
		return nil, err
	}
	queued := c.procs[0].Process.Pid
	api := childrenNamed(queued, "iwx-api")
	all := append([]int{queued, daemon.Process.Pid}, api...)
	return []*rester{
		{name: "a node's iwx-queued", target: "2", pids: []int{c.nodes[0].Process.Pid}},
		{name: "all daemons of the manager", target: "5", pids: append(all, proxy...)},
		{name: "  iwx-queued", pids: []int{queued}},
		{name: "  iwx-api", pids: api},
		{name: "  iwx-lb daemon", pids: []int{daemon.Process.Pid}},
		{name: "  its HAProxy", pids: proxy},
	}, nil
}

// childrenNamed returns the children of a process that run a program.
func childrenNamed(pid int, program string) (found []int) {
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, list := range lists {
		children, _ := os.ReadFile(list)
		for _, child := range strings.Fields(string(children)) {
			name, _ := os.ReadFile("/proc/" + child + "/comm")
			number, err := strconv.Atoi(child)
			if err == nil && string(name) == program+"\n" {
				found = append(found, number)
			}
		}
	}
	return found
}

// reportRest measures all rows in the same minute, and compares them with the first.
func (b *bench) reportRest(rows []*rester) (err error) {
	for _, row := range rows {
		if row.used, err = usageOf(row.pids); err != nil {
			return err
		}
	}
	period := load.Pause(restMinute)
	time.Sleep(period)
	for _, row := range rows {
		now, err := usageOf(row.pids)
		if err != nil {
			return err
		}
		row.used = usage{cpu: now.cpu - row.used.cpu, wakeUps: now.wakeUps - row.used.wakeUps}
	}
	for _, row := range rows {
		b.report("at rest: "+row.name, row.target, "%.1f times; %.2f ms of CPU time and %.0f wake-ups a second",
			float64(row.used.cpu)/float64(rows[0].used.cpu), 1000*row.used.cpu.Seconds()/period.Seconds(),
			float64(row.used.wakeUps)/period.Seconds())
	}
	return nil
}

// usageOf adds up the threads of some processes. A wake-up is a thread that has slept, and runs again.
func usageOf(pids []int) (sum usage, err error) {
	for _, pid := range pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			return sum, err
		}
		_, fromThird, _ := strings.Cut(string(stat), ") ")
		for _, ofChildren := range strings.Fields(fromThird)[13:15] { // cutime and cstime
			used, _ := strconv.Atoi(ofChildren)
			sum.cpu += time.Duration(used) * time.Second / starvedTicks
		}
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", pid))
		for _, thread := range threads {
			sum.cpu += time.Duration(numberAfter(thread+"/schedstat", ""))
			sum.wakeUps += numberAfter(thread+"/status", "\nvoluntary_ctxt_switches:")
		}
	}
	return sum, nil
}

// numberAfter returns the number that follows a label in a file, or 0 if the thread of that file has ended.
func numberAfter(path, label string) (number int) {
	text, _ := os.ReadFile(path)
	_, after, _ := strings.Cut(string(text), label)
	_, _ = fmt.Sscan(after, &number)
	return number
}
