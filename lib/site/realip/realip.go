// Package realip tells the services of a server the addresses of their clients where a balancer
// connects as a proxy. Without it, logs and limits for each address only see the balancer.
//
// Web servers read the address of HTTP without TLS from X-Forwarded-For. All other services read it
// from a header of the PROXY protocol, at a port of their own for that. They believe only balancers,
// so that nobody else can claim an address.
//
// HAProxy can reach a server at the ordinary port too, and takes that while the port for the header
// does not work (lb.Server.ways). So balancing never waits for this package.
package realip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"iwx/lib/converge"
	"iwx/lib/site/siteitem"
	"iwx/lib/site/unit"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/sockets"
)

// program is a program that provides a service on this server. It uses changes of put and drop after
// the next reload.
type program interface {
	String() string
	differs(ctx context.Context, spec siteitem.ClientAddress) (bool, error) // from what put would write

	// put writes the configuration for a spec. If the program refuses that, put restores the old one.
	// It may return changed with an error. Repeating it is safe.
	put(ctx context.Context, spec siteitem.ClientAddress) (changed bool, err error)

	drop(ctx context.Context) error   // undoes put for any spec
	Reload(ctx context.Context) error // does nothing if the program does not run
}

// Applier is the converge.Applier of siteitem.KindClientAddress. It ignores programs that are not installed.
type Applier struct {
	Root    string                                               // "" for the server itself
	Pending string                                               // directory with a file for each program that has yet to reload
	Lock    func(ctx context.Context) (unlock func(), err error) // keeps others from changing the configurations
}

// Check implements converge.Applier. It describes what Apply would do, or returns "" if each program of the
// service has its configuration and has loaded it.
func (a *Applier) Check(ctx context.Context, item converge.Item) (change string, err error) {
	var spec siteitem.ClientAddress
	if err := item.Decode(&spec); err != nil {
		return "", err
	}
	programs, err := a.programs(ctx, item.Name)
	if err != nil {
		return "", err
	}
	var names []string
	for _, p := range programs {
		differs, err := p.differs(ctx, spec)
		if err != nil {
			return "", err
		}
		if differs || a.isPending(item, p) {
			names = append(names, p.String())
		}
	}
	if len(names) == 0 {
		return "", nil
	}
	switch item.Name {
	case siteitem.NameBans, siteitem.NameAgentBans:
		return "have " + strings.Join(names, " and ") + " refuse the banned visitors", nil
	case siteitem.NameLoginLimit:
		return "exempt the cluster's own addresses and its proxies from the limit on logins", nil
	case siteitem.NameSelfTest:
		return "add the self-test's page to " + strings.Join(names, " and "), nil
	case siteitem.NameDefaultHost:
		return "have " + strings.Join(names, " and ") + " refuse requests for unknown host names", nil
	}
	return fmt.Sprintf("configure %s to trust %s for client addresses of %s", strings.Join(names, " and "), strings.Join(vhost.Addresses(slices.Concat(spec.Balancers, spec.CDN)), ", "), item.Name), nil
}

// Apply implements converge.Applier.
func (a *Applier) Apply(ctx context.Context, item converge.Item) error {
	var spec siteitem.ClientAddress
	if err := item.Decode(&spec); err != nil {
		return err
	}
	return a.changeAll(ctx, item, &spec)
}

// Remove implements converge.Applier.
func (a *Applier) Remove(ctx context.Context, item converge.Item) error {
	if err := a.changeAll(ctx, item, nil); err != nil {
		return err
	}
	if err := atomicfile.Remove(a.Pending); err != nil && !errors.Is(err, syscall.ENOTEMPTY) {
		return err
	}
	return nil
}

// changeAll calls change for each program of the item's service.
func (a *Applier) changeAll(ctx context.Context, item converge.Item, spec *siteitem.ClientAddress) error {
	programs, err := a.programs(ctx, item.Name)
	if err != nil || len(programs) == 0 {
		return err
	}
	unlock, err := a.Lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	for _, p := range programs {
		err = errors.Join(err, a.change(ctx, item, p, spec))
	}
	return err
}

// change writes the configuration for spec, or removes it if spec is nil, and has the program reload if
// anything changed. A marker file exists until that has succeeded, so that the next run repeats a reload
// that failed or was interrupted.
func (a *Applier) change(ctx context.Context, item converge.Item, p program, spec *siteitem.ClientAddress) error {
	pending := a.isPending(item, p)
	if err := atomicfile.MkdirAll(a.Pending, 0o700); err != nil {
		return err
	}
	if err := atomicfile.Write(a.pendingFile(item, p), nil, 0o600); err != nil {
		return err
	}

	var changed bool
	var err error
	if spec == nil {
		changed, err = true, p.drop(ctx)
	} else {
		differs, failed := p.differs(ctx, *spec)
		if err = failed; err == nil && (differs || pending) {
			changed, err = p.put(ctx, *spec)
		}
	}
	if changed || pending && err == nil {
		err = errors.Join(err, p.Reload(ctx))
	}
	if err != nil {
		return err
	}
	return os.Remove(a.pendingFile(item, p))
}

func (a *Applier) pendingFile(item converge.Item, p program) string {
	return filepath.Join(a.Pending, item.Name+"."+p.String())
}

func (a *Applier) isPending(item converge.Item, p program) bool {
	return atomicfile.Exists(a.pendingFile(item, p))
}

// programs returns the programs that provide a service on this server.
func (a *Applier) programs(ctx context.Context, service string) (list []program, err error) {
	switch service {
	case siteitem.NameLoginLimit:
		return []program{varnish{unit.On(a.Root, nil)}}, nil
	case "http", "https", siteitem.NameDefaultHost, siteitem.NameSelfTest, siteitem.NameBans, siteitem.NameAgentBans:
		for _, s := range vhost.Find(a.Root) {
			switch {
			case !s.Installed():
			case service == "https":
				list = append(list, webTLS{s})
			default:
				list = append(list, web{s, service})
			}
		}
		return list, nil
	case "smtp", "submission", "submissions":
		if p := (postfix{a.Root, service}); p.serves(ctx) {
			list = append(list, p)
		}
		return list, nil
	case "pop3", "pop3s", "imap", "imaps", "sieve":
		if d := (dovecot{a.Root, service}); d.serves(ctx) {
			list = append(list, d)
		}
		return list, nil
	}
	return nil, fault.Hint(fault.New(fault.Failed, "this version of iwx cannot configure client addresses for %s", service), "install the manager's version of iwx here")
}

// ReloadPostfix reloads the Postfix below a root directory, if it runs.
func ReloadPostfix(ctx context.Context, root string) error { return postfix{root: root}.Reload(ctx) }

// ReloadDovecot reloads the Dovecot below a root directory, if it runs.
func ReloadDovecot(ctx context.Context, root string) error { return dovecot{root: root}.Reload(ctx) }

// checkVacant fails if a program could not listen at addr, because another has the port or SELinux forbids
// it. Some programs end when a reload gives them such an address. pid is the program's own process, which
// may have the port already; 0 if there is none.
func checkVacant(ctx context.Context, addr netip.AddrPort, pid int) error {
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", addr.String())
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		if slices.ContainsFunc(sockets.Owners("/", "tcp", addr), func(p sockets.Program) bool { return p.PID == pid }) {
			return nil
		}
		return fault.Hint(fault.New(fault.Failed, "another program uses port %d", addr.Port()), "ss -ltnp 'sport = :%d'", addr.Port())
	case err != nil:
		return err
	}
	if err := l.Close(); err != nil {
		return err
	}

	if enforces, module := host.SELinux("/"); enforces && !module {
		return fault.Hint(fault.New(fault.Failed, "SELinux does not allow listening on port %d", addr.Port()), "%s", host.InstallPolicy)
	}
	return nil
}
