package realip

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"iwx/lib/lb"
	"iwx/lib/site/siteitem"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/host"
	"iwx/lib/sys/process"
	"iwx/lib/sys/wait"
)

// postfix is Postfix, for one service. put adds an entry to master.cf(5) like the one for ordinary
// clients. Postfix accepts the PROXY protocol from everybody who reaches the port, and they can claim
// any address. So mynetworks is empty there: no address is allowed to relay.
type postfix struct {
	root, service string
}

// proxiedOptions are at the end of the entries that put makes.
const proxiedOptions = " -o smtpd_upstream_proxy_protocol=haproxy -o mynetworks="

func (p postfix) String() string { return "postfix" }

func (p postfix) config() string { return filepath.Join(p.root, "/etc/postfix") }

// serves reports whether Postfix is installed and provides the service with smtpd(8): postscreen(8)
// cannot run twice. It returns true if the configuration is broken, so that put reports that.
func (p postfix) serves(ctx context.Context) bool {
	if _, err := exec.LookPath("postconf"); err != nil || !atomicfile.Exists(filepath.Join(p.config(), "master.cf")) {
		return false
	}
	entries, err := p.entries(ctx)
	return err != nil || p.plain(entries) != nil || len(p.ours(entries)) > 0
}

// Columns of an entry in master.cf.
const (
	nameColumn    = 0
	typeColumn    = 1
	commandColumn = 7
)

// entries returns the words of each entry in master.cf.
func (p postfix) entries(ctx context.Context) (list [][]string, err error) {
	out, err := command.Output(ctx, "postconf", "-c", p.config(), "-M")
	for line := range strings.Lines(out) {
		words := strings.Fields(line)
		if strings.HasPrefix(line, " ") && len(list) > 0 {
			list[len(list)-1] = append(list[len(list)-1], words...)
		} else if len(words) >= 8 {
			list = append(list, words)
		}
	}
	return list, err
}

// plain returns the words of the entry in master.cf with which smtpd(8) serves ordinary clients of this
// service, or nil.
func (p postfix) plain(entries [][]string) []string {
	service, _ := lb.Lookup(p.service)
	names := []string{p.service, fmt.Sprint(service.Port)}
	if p.service == "submissions" {
		names = append(names, "smtps") // its name before RFC 8314
	}
	i := slices.IndexFunc(entries, func(e []string) bool {
		port := e[nameColumn][strings.LastIndex(e[nameColumn], ":")+1:] // of PORT or HOST:PORT
		return e[typeColumn] == "inet" && slices.Contains(names, port) && e[commandColumn] == "smtpd"
	})
	if i < 0 {
		return nil
	}
	return entries[i]
}

// ours returns the names of the entries that put has made, for any spec.
func (p postfix) ours(entries [][]string) (names []string) {
	service, _ := lb.Lookup(p.service)
	for _, e := range entries {
		if strings.HasSuffix(e[nameColumn], fmt.Sprint(":", service.ProxyPort())) && strings.HasSuffix(strings.Join(e, " "), proxiedOptions) {
			names = append(names, e[nameColumn])
		}
	}
	return names
}

// entry returns the entry that put makes from the plain one.
func entry(addr netip.AddrPort, plain []string) string {
	return addr.String() + " " + strings.Join(plain[1:], " ") + proxiedOptions
}

// differs reports whether put would change master.cf. That should have exactly one entry for the PROXY
// protocol, made from the entry for ordinary clients, or none if there is no such entry.
func (p postfix) differs(ctx context.Context, spec siteitem.ClientAddress) (bool, error) {
	entries, err := p.entries(ctx)
	if err != nil {
		return false, err
	}
	plain, ours := p.plain(entries), p.ours(entries)
	if plain == nil {
		return len(ours) > 0, nil
	}
	want := entry(spec.Listen, plain)
	exists := slices.ContainsFunc(entries, func(e []string) bool { return strings.Join(e, " ") == want })
	return !exists || len(ours) != 1, nil
}

// put replaces the entry for the PROXY protocol in master.cf with one at spec.Listen, or removes it if
// Postfix does not provide the service. Before it adds the first one, it checks that the port is free. It
// uses postconf(1), which does not change a broken file.
func (p postfix) put(ctx context.Context, spec siteitem.ClientAddress) (changed bool, err error) {
	entries, err := p.entries(ctx)
	if err != nil {
		return false, err
	}
	plain, ours := p.plain(entries), p.ours(entries)
	if plain == nil {
		return len(ours) > 0, p.drop(ctx)
	}
	if len(ours) == 0 {
		master, err := p.master(ctx)
		if err == nil {
			err = checkVacant(ctx, spec.Listen, master)
		}
		if err != nil {
			return false, err
		}
	}
	if err := p.drop(ctx); err != nil {
		return true, err
	}
	_, err = command.Output(ctx, "postconf", "-c", p.config(), "-M", spec.Listen.String()+"/inet="+entry(spec.Listen, plain))
	return true, err
}

// drop removes the entries for the PROXY protocol.
func (p postfix) drop(ctx context.Context) error {
	entries, err := p.entries(ctx)
	if err != nil {
		return err
	}
	for _, name := range p.ours(entries) {
		if _, err := command.Output(ctx, "postconf", "-c", p.config(), "-MX", name+"/inet"); err != nil {
			return err
		}
	}
	return nil
}

// master returns the id of the master process, 0 if Postfix does not run.
func (p postfix) master(ctx context.Context) (int, error) {
	queue, err := command.Output(ctx, "postconf", "-c", p.config(), "-h", "queue_directory")
	if err != nil {
		return 0, err
	}
	return host.ReadPID(filepath.Join(queue, "pid", "master.pid"))
}

// Reload has Postfix read its configuration, if it is running. Connections stay open. It signals the master as "postfix
// reload" would, without that script's scan of the whole queue.
func (p postfix) Reload(ctx context.Context) error {
	if _, err := exec.LookPath("postconf"); err != nil || !atomicfile.Exists(filepath.Join(p.config(), "main.cf")) {
		return nil // it is not installed
	}
	pid, err := p.master(ctx)
	if err != nil || pid == 0 {
		return err
	}
	if master, err := process.Get(pid); err != nil || master.Name != "master" {
		return nil // Postfix leaves its pid file behind
	}
	old := routers(pid)
	if err := syscall.Kill(pid, syscall.SIGHUP); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("reload Postfix, process %d: %w", pid, err)
	}

	// Until those have exited, a flush of the queue would take the old routes. That normally takes milliseconds.
	_ = wait.Poll(ctx, 3*time.Second, 20*time.Millisecond, func() (bool, error) {
		return !slices.ContainsFunc(routers(pid), func(p int) bool { return slices.Contains(old, p) }), nil
	})
	return nil
}

// routers returns the processes of a Postfix master that decide where mail goes.
func routers(master int) (pids []int) {
	children, _ := process.Children(master) // A master that has exited has none.
	for _, child := range children {
		if child.Name == "qmgr" || child.Name == "trivial-rewrite" {
			pids = append(pids, child.PID)
		}
	}
	return pids
}
