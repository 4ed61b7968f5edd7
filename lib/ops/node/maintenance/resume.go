package maintenance

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"iwx/lib/alert"
	"iwx/lib/cluster/standby"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// This file has the parts of a plan with AtShutdown that iwx-reboot.service runs: the standby's promotion, and the
// rejoin of the former manager after its boot.

const (
	finishMargin = 30 * time.Second // of the manager's delay, for the steps after its release
	retryEvery   = 10 * time.Second
	alertAfter   = time.Minute // without a manager; the other server may be booting too
)

// runAtShutdown does this server's part of the plan, and then removes it.
func (r *runner) runAtShutdown(ctx context.Context) error {
	part := r.takeOver
	if !r.Accepted {
		part = r.comeBack
		if readGuard(r.Paths).Stopping { // A restart of the daemon has started this unit before the boot.
			return nil
		}
	}
	err := part(ctx)
	switch {
	case err == nil:
		return atomicfile.Remove(file(r.Paths))
	case ctx.Err() != nil:
		return nil
	}
	r.Error = oneLine(err)
	r.Plan.Hint = fault.HintOf(err) + "\nto dismiss this: iwx-node reboot --cancel"
	r.Warnf("%s", r.Error)
	return r.write(r.Paths)
}

// takeOver promotes this standby. Until the manager has released its role, a failure changes nothing, and the manager
// serves again after its boot. Afterwards no other server can serve, so it keeps trying.
func (r *runner) takeOver(ctx context.Context) error {
	if err := r.reopen(); err != nil {
		return err
	}
	until := r.Passed.Add(r.Timeout - finishMargin)
	if r.SuccessorBoot != host.BootID() { // The manager has not waited for this server to boot.
		until = r.Passed
	}
	for took := wait.Stopwatch(); ; {
		err := r.standbyTool(ctx, "promote", "--until", until.Format(time.RFC3339))
		if err == nil || ctx.Err() != nil {
			return err
		}
		released, readErr := r.wasReleased(ctx)
		if readErr != nil {
			return errors.Join(err, readErr)
		}
		if !released {
			r.Cancelled = true // The manager reads the error in this node's report, but it needs no attention.
			return err
		}
		if took() > r.Timeout || wait.Sleep(ctx, retryEvery) != nil {
			return err
		}
	}
}

// wasReleased reports whether the manager has given up its role for this server.
func (r *runner) wasReleased(ctx context.Context) (bool, error) {
	if err := r.reopen(); err != nil {
		return false, err
	}
	if r.IsManager() {
		return true, nil
	}
	saved, err := r.Store.Profile().Load(ctx)
	if err != nil {
		return false, err
	}
	spec := standby.Of(saved.Desired.Items)
	if spec == nil {
		return false, nil
	}
	mirror, err := standby.ReadState(filepath.Join("/", r.Root, spec.Directory))
	return !mirror.Ended.IsZero(), err
}

// comeBack makes this server the standby if it has handed over at its shutdown. It waits for the new manager as long as
// it takes, and never resumes the role.
func (r *runner) comeBack(ctx context.Context) error {
	waited, alerted := wait.Stopwatch(), false
	for !r.Rejoining {
		handedOver, err := r.hasHandedOver(ctx)
		if err != nil || !handedOver {
			return err
		}
		if r.standbyCommand(ctx, "rejoin", "--dry-run").Run() == nil {
			r.Rejoining = true
			break
		}
		if !alerted && waited() > alertAfter && ctx.Err() == nil {
			alerted = r.alert(ctx, "cannot rejoin", fmt.Sprintf(noManager, r.Identity.Name, r.Successor))
		}
		if err := wait.Sleep(ctx, retryEvery); err != nil {
			return err
		}
	}
	if r.Identity == nil { // An earlier boot has interrupted the rejoin, which may have removed the state already.
		_ = r.reopen()
	}
	err := r.rejoin(ctx, wait.Stopwatch())
	if err != nil && ctx.Err() == nil && r.Identity != nil {
		r.alert(ctx, "cannot rejoin", fmt.Sprintf("The cluster has no standby: %s\nnext: %s\n", oneLine(err), fault.HintOf(err)))
	}
	return err
}

const noManager = `%[1]s handed over to %[2]s when it shut down, and does not serve again by itself. It rejoins as the standby once %[2]s answers as the manager.
next: if %[2]s is off, start it
next: if %[2]s runs but is not the manager, on %[2]s: iwx-standby promote --fenced
next: if %[2]s is the manager, on %[1]s: iwx-standby rejoin
next: if %[2]s is lost for good, on %[1]s: iwx-cluster-setup restore BACKUP --force
`

// hasHandedOver reports whether this server is a manager that has released its role in a switchover. After a failover,
// an administrator decides what becomes of its data.
func (r *runner) hasHandedOver(ctx context.Context) (bool, error) {
	r.closeState()
	if err := r.reopen(); err != nil {
		return false, err
	}
	if !r.IsManager() {
		return false, nil
	}
	successor, err := r.Store.Successor(ctx)
	return successor != nil && successor.HandedOver, err
}

// alert tells the administrators, because the daemon of a former manager does not run. It reports whether no channel
// has failed.
func (r *runner) alert(ctx context.Context, verdict, text string) (sent bool) {
	r.Warnf("%s", text)
	message := &alert.Message{
		Subject: fmt.Sprintf("[%s] %s: %s after its handover to %s", r.Identity.ClusterName, r.Identity.Name, verdict, r.Successor),
		Server:  r.Identity.Name, Verdict: verdict, Text: text,
	}
	sent = true
	for _, channel := range (*alert.Spec)(&r.Config.Alert).Channels() {
		if err := channel.Send(ctx, message); err != nil {
			r.Warnf("cannot send the alert: %s", fault.Message(err))
			sent = false
		}
	}
	return sent
}
