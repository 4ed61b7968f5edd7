// Package realip configures what a web server does with the addresses of its clients: whose X-Forwarded-For it trusts,
// whom it refuses, and who may check it. Behind a balancer, package relay restores those addresses for all services.
package realip

import (
	"context"
	"errors"
	"fmt"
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
	programs, err := a.programs(item.Name)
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
	case siteitem.NameSharedFiles:
		return "have " + strings.Join(names, " and ") + " notice when another server changes a file", nil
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

// Remove implements converge.Applier. It has nothing to undo for an item that this version does not know.
func (a *Applier) Remove(ctx context.Context, item converge.Item) error {
	if err := a.changeAll(ctx, item, nil); err != nil && !errors.Is(err, errUnknownItem) {
		return err
	}
	if err := atomicfile.Remove(a.Pending); err != nil && !errors.Is(err, syscall.ENOTEMPTY) {
		return err
	}
	return nil
}

// changeAll calls change for each program of the item's service.
func (a *Applier) changeAll(ctx context.Context, item converge.Item, spec *siteitem.ClientAddress) error {
	programs, err := a.programs(item.Name)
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

var errUnknownItem = errors.New("this version of iwx cannot configure client addresses")

// programs returns the programs that provide a service on this server.
func (a *Applier) programs(service string) (list []program, err error) {
	switch service {
	case siteitem.NameLoginLimit:
		return []program{varnish{unit.On(a.Root, nil)}}, nil
	case "http", siteitem.NameDefaultHost, siteitem.NameSelfTest, siteitem.NameBans, siteitem.NameAgentBans:
		for _, s := range vhost.Find(a.Root) {
			if s.Installed() {
				list = append(list, web{s, service})
			}
		}
		return list, nil
	case siteitem.NameSharedFiles:
		for _, s := range vhost.Find(a.Root) {
			if s.Installed() && s.Syntax == "apache" {
				list = append(list, web{s, service})
			}
		}
		return list, nil
	}
	return nil, fault.Hint(fault.New(fault.Failed, "%w for %s", errUnknownItem, service), "install the manager's version of iwx here")
}
