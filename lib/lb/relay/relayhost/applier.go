// Package relayhost prepares a server for its relay, and starts that. It has the privileges that the relay lacks: it
// maintains the rules by which the replies of the services return to the relay, instead of leaving for the visitor.
package relayhost

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/converge"
	"iwx/lib/converge/firewall"
	"iwx/lib/lb/relay"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

const (
	// Unit is the systemd unit of the relay.
	Unit = "iwx-relay.service"

	// userName is the user of the relay.
	userName = "iwx-relay"

	// startLimit is how long the relay may take to start, and a program that had its ports to release them.
	startLimit = 10 * time.Second
)

// Applier is the converge.Applier of relay.Kind.
type Applier struct{ Paths host.Paths }

// Check implements converge.Applier. It starts no program.
func (a Applier) Check(ctx context.Context, item converge.Item) (change string, err error) {
	var spec relay.Spec
	if err := item.Decode(&spec); err != nil {
		return "", err
	}
	if !hasRules(spec) {
		return "route the replies of the services back to the relay", nil
	}
	state, err := relay.Send(ctx, a.Paths.Relay, relay.Order{})
	if err != nil || state != (relay.State{Version: item.Digest()}) {
		return "relay the balancer's connections from the addresses of its clients", nil
	}
	return "", nil
}

// Apply implements converge.Applier. A running relay keeps its connections.
func (a Applier) Apply(ctx context.Context, item converge.Item) error {
	var spec relay.Spec
	if err := item.Decode(&spec); err != nil {
		return err
	}
	if err := prepare(ctx, spec); err != nil {
		return err
	}
	if !spec.OneMachine() {
		_ = firewall.RelayTimeouts.Put(ctx, shortTimeouts(spec)) // Without them, the status reports a table that fills up.
	}
	if _, err := relay.Send(ctx, a.Paths.Relay, relay.Order{}); err != nil {
		if err := a.start(ctx); err != nil {
			return err
		}
	}
	order := relay.Order{Settings: &relay.Settings{Version: item.Digest(), Spec: spec}}
	var failure error
	err := wait.Poll(ctx, startLimit, 20*time.Millisecond, func() (bool, error) {
		state, err := relay.Send(ctx, a.Paths.Relay, order)
		switch {
		case err != nil:
			failure = fault.Hint(fmt.Errorf("the relay does not answer: %w", err), "journalctl -u %s", Unit)
		case state.Error != "":
			failure = fault.Hint(errors.New(state.Error), "find it with: ss -ltnp")
		default:
			failure = nil
		}
		return failure == nil, nil
	})
	return cmp.Or(failure, err)
}

// Remove implements converge.Applier. It ends the relay's connections.
func (a Applier) Remove(ctx context.Context, item converge.Item) error {
	if a.Paths.HasSystemd() {
		if err := systemd.Do(ctx, "stop", Unit); err != nil {
			return err
		}
	} else {
		_, _ = relay.Send(ctx, a.Paths.Relay, relay.Order{Exit: true}) // It may not run.
	}
	if spec := converge.SpecOf[relay.Spec]([]converge.Item{item}, relay.Kind); spec.OneMachine() {
		return nil
	}
	return errors.Join(table.Put(ctx, ""), firewall.RelayTimeouts.Put(ctx, ""), deleteRoutes())
}

// Follow updates the relay's rules after the kernel's have changed, if the profile has a relay. Another program may have
// deleted a route, or ufw may have new rules.
func Follow(ctx context.Context, profile []converge.Item) {
	if spec := converge.SpecOf[relay.Spec](profile, relay.Kind); spec.Addr.IsValid() {
		_ = prepare(ctx, spec) // The next check of the profile reports an error.
	}
}

// prepare gives the kernel the rules for a spec. It fails if the relay cannot work on this server. Repeating it is safe.
func prepare(ctx context.Context, spec relay.Spec) error {
	if hasRules(spec) {
		return nil
	}
	if err := putMarks(ctx, marks(spec)); err != nil {
		return err
	}
	return addRoutes(spec)
}

// hasRules reports whether the kernel has the rules that a spec needs.
func hasRules(spec relay.Spec) bool {
	return spec.OneMachine() || table.Has(marks(spec)) && hasRoutes(spec)
}

// start starts the relay: as its unit, or without systemd as a process that outlives this one.
func (a Applier) start(ctx context.Context) error {
	if a.Paths.HasSystemd() {
		return systemd.Do(ctx, "start", Unit)
	}
	dir, err := host.LibexecDir()
	if err != nil {
		return err
	}
	if err := atomicfile.MkdirAll(a.Paths.Relay, 0o700); err != nil {
		return err
	}
	cmd := command.Tool(context.WithoutCancel(ctx), a.Paths.Root, filepath.Join(dir, "iwx-relay"))
	cmd.Env = append(cmd.Env, "NOTIFY_SOCKET=") // It would be that of iwx-queued.
	cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Setsid: true}
	if !a.Paths.Sandboxed() {
		account, err := credential()
		if err != nil {
			return err
		}
		if err := unix.Lchown(a.Paths.Relay, int(account.Uid), int(account.Gid)); err != nil {
			return err
		}
		cmd.SysProcAttr.Credential, cmd.SysProcAttr.AmbientCaps = account, []uintptr{unix.CAP_NET_RAW}
	}
	ended, err := command.Start(cmd)
	if err == nil {
		panics.Start(ended)
	}
	return err
}

// credential returns the IDs of the relay's user.
func credential() (*syscall.Credential, error) {
	account, err := user.Lookup(userName)
	if err != nil {
		return nil, fault.Hint(fmt.Errorf("the user %s does not exist", userName), "systemd-sysusers iwx.conf")
	}
	uid, uidErr := strconv.ParseUint(account.Uid, 10, 32)
	gid, gidErr := strconv.ParseUint(account.Gid, 10, 32)
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, errors.Join(uidErr, gidErr)
}
