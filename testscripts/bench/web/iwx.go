package main

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// startIWX sets up a cluster with the tools, each server in its own directory and namespace, and
// starts load balancing.
func startIWX(ctx context.Context, f *field) (balancer, error) {
	c, err := startCluster(ctx, f)
	if err != nil {
		return balancer{}, err
	}
	return balancer{stop: c.stop, has: haproxyHas(c.run("stats"))}, nil
}

func startCluster(ctx context.Context, f *field) (*cluster, error) {
	dir, err := os.MkdirTemp(f.dir, "cluster-")
	if err != nil {
		return nil, err
	}
	c := &cluster{f: f, dir: dir}
	if err := c.setUp(ctx); err != nil {
		c.stop()
		return nil, err
	}
	return c, nil
}

type cluster struct {
	f     *field
	dir   string
	procs []*process

	mariadb int // PID, once it has been started
}

// tool runs a tool on a server.
func (c *cluster) tool(ctx context.Context, on string, stdin []byte, args ...string) ([]byte, error) {
	cmd := c.f.command(ctx, on, c.commandLine(on, args)...)
	cmd.Env = append(cmd.Environ(), c.root(on))
	cmd.Stdin = bytes.NewReader(stdin)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", strings.Join(args, " "), err, stderr.Bytes())
	}
	return out, err
}

// commandLine returns the command that runs a tool with the server's own /run. The files of iwx's firewall tables are there
// even with IWX_ROOT, since they belong to the kernel's network namespace. "ip netns exec" keeps the mount from the host.
func (c *cluster) commandLine(on string, args []string) []string {
	const script = `mkdir -p "$0" && mount -n --bind "$0" /run && exec "$@"`
	return append([]string{"sh", "-c", script, filepath.Join(c.dir, on+".run"), filepath.Join(c.f.bin, args[0])}, args[1:]...)
}

func (c *cluster) root(on string) string { return "IWX_ROOT=" + filepath.Join(c.dir, on) }

// run returns the path of a file of the manager's HAProxy.
func (c *cluster) run(name string) string {
	return filepath.Join(c.dir, "manager", "run", "iwx-haproxy", name)
}

// daemon starts a daemon on a server, and waits until it is ready, see sd_notify(3).
func (c *cluster) daemon(ctx context.Context, on string, argv ...string) error {
	at := filepath.Join(c.dir, fmt.Sprint("ready-", len(c.procs)))
	ready, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: at, Net: "unixgram"})
	if err != nil {
		return err
	}
	defer ready.Close()
	name := argv[0]
	p, err := c.f.start(ctx, on, []string{c.root(on), "NOTIFY_SOCKET=" + at}, c.commandLine(on, argv)...)
	if err != nil {
		return err
	}
	c.procs = append(c.procs, p)
	ready.SetReadDeadline(time.Now().Add(time.Minute))
	for text := make([]byte, 4096); ; {
		n, err := ready.Read(text)
		if err != nil {
			return fmt.Errorf("%s on %s does not get ready: %w\n%s", name, on, err, p.err.Bytes())
		}
		if slices.Contains(strings.Split(string(text[:n]), "\n"), "READY=1") {
			return nil
		}
	}
}

func (c *cluster) setUp(ctx context.Context) error {
	if _, err := c.tool(ctx, "manager", nil, "iwx-cluster-setup", "manager", "--quorum-ip", quorum, "--address", manager); err != nil {
		return err
	}
	if err := c.daemon(ctx, "manager", "iwx-queued"); err != nil {
		return err
	}
	for _, h := range webs() {
		token, err := c.tool(ctx, "manager", nil, "iwx-node", "add", h.name)
		if err != nil {
			return err
		}
		if _, err := c.tool(ctx, h.name, token, "iwx-cluster-setup", "node", "-", "--address", h.addr); err != nil {
			return err
		}
		if err := c.daemon(ctx, h.name, "iwx-queued"); err != nil {
			return err
		}
	}
	for _, args := range [][]string{
		{"iwx-lb", "engine", "haproxy"},
		{"iwx-lb", "vip", "add", virtual},
		{"iwx-lb", "add", "http", "--only", "web1,web2,web3", "--scheduler", "rr", "--persistence", "0"},
	} {
		if _, err := c.tool(ctx, "manager", nil, args...); err != nil {
			return err
		}
	}
	return c.daemon(ctx, "manager", "iwx-lb", "daemon")
}

// stop ends the daemons, the last one first, since iwx-queued restarts a web server that has ended.
// Then it ends iwx-sited, the relays and HAProxy, which outlive them.
func (c *cluster) stop() {
	for _, p := range slices.Backward(c.procs) {
		p.stop()
	}
	pids := pidsIn(c.run("pid"))
	for _, h := range append(webs(), host{"manager", manager}) {
		pids = slices.Concat(pids, c.sited(h), c.relay(h))
	}
	for _, pid := range pids {
		_ = syscall.Kill(pid, syscall.SIGTERM)
	}
}

// sited returns the PID of a server's iwx-sited, if it has been started.
func (c *cluster) sited(on host) []int { return pidsIn(c.file(on, "run/iwx-web/lock")) }

// file returns the path of a file of a server.
func (c *cluster) file(on host, name string) string { return filepath.Join(c.dir, on.name, name) }
