package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"iwx/lib/sys/sockets"
	"iwx/testscripts/fixtures/load"
)

// relayRounds is how often each side of a comparison is measured. The sides alternate.
const relayRounds = 5

// route is one way to a server whose cost is measured.
type route struct {
	address string
	pids    []int // whose CPU time counts
}

// relay prints what the relay costs, and how many requests are lost behind it when a service is killed. If earlier names
// the tools of a release without a relay, it compares the manager's HAProxy with that release's.
func (f *field) relay(ctx context.Context, readme io.Writer, earlier string) error {
	fmt.Fprintln(readme, "| | kept connections | a connection each |\n|---|---|---|")
	versions := []string{f.bin}
	if earlier != "" {
		versions = []string{f.bin, earlier, f.bin, earlier}
	}
	defer func() { f.bin = versions[0] }()
	for _, bin := range versions {
		f.bin = bin
		err := f.withCluster(ctx, func(c *cluster, _ []*web) error {
			manager := route{virtual, pidsIn(c.run("pid"))}
			return f.compareCosts(ctx, readme, ways(), []string{"the manager's HAProxy, with " + bin}, manager)
		})
		if err != nil {
			return err
		}
	}
	f.bin = versions[0]
	return f.withCluster(ctx, func(c *cluster, servers []*web) error {
		if err := f.compareRelays(ctx, readme, c); err != nil {
			return err
		}
		return f.killBehindRelay(ctx, readme, c, servers)
	})
}

// withCluster calls do while iwx balances the web servers.
func (f *field) withCluster(ctx context.Context, do func(*cluster, []*web) error) error {
	var c *cluster
	start := func(ctx context.Context, f *field) (_ balancer, err error) {
		c, err = startCluster(ctx, f)
		if err != nil {
			return balancer{}, err
		}
		return balancer{stop: c.stop}, nil
	}
	return f.with(ctx, contender{start: start}, func(_ balancer, servers []*web) error {
		if err := f.settled(ctx); err != nil {
			return err
		}
		return do(c, servers)
	})
}

// compareRelays measures the relay of the first server, and an HAProxy that does the same by the same rules of the kernel.
func (f *field) compareRelays(ctx context.Context, readme io.Writer, c *cluster) error {
	config, err := os.ReadFile(filepath.Join(c.dir, "manager/var/lib/iwx/haproxy/haproxy.cfg"))
	key := regexp.MustCompile(`unique-id-format \w+`).Find(config)
	if err != nil || key == nil {
		return errors.Join(errors.New("the cluster has no relays"), err)
	}
	server := webs()[0]
	const defaults = "defaults\n timeout connect 1s\n timeout client 1m\n timeout server 1m\n"
	front := defaults + " mode http\n http-reuse never\n"
	for port, to := range map[int]int{81: 10080, 82: 11080} {
		front += fmt.Sprintf("listen to%d\n bind %s:%d\n %s\n server one %s:%[1]d send-proxy-v2 proxy-v2-options unique-id\n", to, virtual, port, key, server.addr)
	}
	peer := "global\n nbthread 1\n" + defaults +
		fmt.Sprintf("listen relay\n bind %s:11080 accept-proxy\n server here %[1]s:80 source 0.0.0.0 usesrc clientip\n", server.addr)
	pids := map[string]int{}
	for on, text := range map[string]string{"manager": front, server.name: peer} {
		file := filepath.Join(c.dir, on+".cfg")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			return err
		}
		p, err := f.start(ctx, on, nil, "haproxy", "-db", "-f", file)
		if err != nil {
			return err
		}
		defer p.stop()
		pids[on] = p.cmd.Process.Pid
	}
	pause(ctx, time.Second)
	ours, theirs := route{virtual + ":81", c.relay(server)}, route{virtual + ":82", []int{pids[server.name]}}
	if err := slackenTimers(ours.pids); err != nil {
		return err
	}
	return f.compareCosts(ctx, readme, ways(), []string{"the relay", "HAProxy in its place"}, ours, theirs)
}

// slackenTimers gives the threads of processes the TimerSlackNSec of iwx-relay.service.
func slackenTimers(pids []int) error {
	for _, pid := range pids {
		threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
		if err != nil {
			return err
		}
		for _, thread := range threads {
			if err := os.WriteFile(filepath.Join("/proc", thread.Name(), "timerslack_ns"), []byte("4000000"), 0); err != nil {
				return err
			}
		}
	}
	return nil
}

// relay returns the PID of a server's relay, if it runs.
func (c *cluster) relay(on host) []int {
	conn, err := sockets.DialUnix(context.Background(), c.file(on, "run/iwx-relay"), "control")
	if err != nil {
		return nil
	}
	defer conn.Close()
	peer, err := sockets.PeerProcess(conn)
	if err != nil {
		return nil
	}
	return []int{int(peer.Pid)}
}

// compareCosts prints a row for each side, with the median CPU time of a request in each of the ways.
func (f *field) compareCosts(ctx context.Context, readme io.Writer, ways []way, names []string, sides ...route) error {
	rows := slices.Clone(names)
	for _, w := range ways {
		costs := make([][]float64, len(sides))
		for range load.Count(relayRounds) {
			for i, s := range sides {
				before := cpuOf(s.pids)
				perSecond, err := f.hurryOnce(ctx, s.address+"/"+w.path, speedFor, w)
				if err != nil {
					return err
				}
				requests := perSecond * float64(load.Seconds(speedFor))
				costs[i] = append(costs[i], float64((cpuOf(s.pids)-before).Microseconds())/requests)
			}
		}
		for i, list := range costs {
			slices.Sort(list)
			rows[i] += fmt.Sprintf(" | %.1f µs", list[len(list)/2])
		}
	}
	for _, row := range rows {
		fmt.Fprintf(readme, "| %s |\n", row)
	}
	return nil
}

// killBehindRelay kills each server's services in turn, and counts the lost requests. Port 443 has no TLS here, but
// HAProxy passes its connections on unread all the same, and so cannot repeat a request.
func (f *field) killBehindRelay(ctx context.Context, readme io.Writer, c *cluster, servers []*web) error {
	fmt.Fprintf(readme, "\n| service killed, at %d requests a second | lost, on each server |\n|---|---|\n", rate)
	var secure []*web
	for _, h := range webs() {
		w := &web{host: h, port: 443}
		if err := w.begin(ctx, f); err != nil {
			return err
		}
		defer func() { w.stop() }()
		secure = append(secure, w)
	}
	policy := []string{"iwx-lb", "add", "https", "--only", "web1,web2,web3", "--scheduler", "rr", "--persistence", "0", "--check-level", "connect"}
	if _, err := c.tool(ctx, "manager", nil, policy...); err != nil {
		return err
	}
	for _, pool := range [][]*web{servers, secure} {
		address, lost := virtual+":"+strconv.Itoa(pool[0].listensAt()), ""
		for _, w := range load.Few(pool) {
			if err := f.answers(ctx, address, len(pool)); err != nil {
				return err
			}
			n, err := f.lostByKill(ctx, address, w)
			if err != nil {
				return err
			}
			lost += " " + strconv.Itoa(n)
		}
		fmt.Fprintf(readme, "| port %d |%s |\n", pool[0].listensAt(), lost)
	}
	return nil
}

// lostByKill kills a web server during requests, starts it again, and returns how many were lost.
func (f *field) lostByKill(ctx context.Context, address string, w *web) (int, error) {
	pause(ctx, load.Pause(10*time.Second)) // The slow start of the previous one ends.
	visits, err := f.visit(ctx, address, rate)
	if err != nil {
		return 0, err
	}
	pause(ctx, before)
	w.kill()
	pause(ctx, load.Pause(2*time.Second))
	all, err := visits()
	return len(all.Lost()), errors.Join(err, w.begin(ctx, f))
}
