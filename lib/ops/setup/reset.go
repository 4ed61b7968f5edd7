package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/database/replication"
	"iwx/lib/lb/vip"
	"iwx/lib/local"
	"iwx/lib/local/teardown"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/appliers"
	"iwx/lib/ops/setup/feature"
	"iwx/lib/ops/users/crontabs"
	"iwx/lib/site/ownphp"
	"iwx/lib/sys/command"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/reserve"
	"iwx/lib/sys/systemd"
)

// leaveLimit limits the time in which a node tries to notify the manager that it leaves.
const leaveLimit = 10 * time.Second

// ResetOptions are the flags of iwx-cluster-setup reset.
type ResetOptions struct{ Yes, Local, Force, DryRun bool }

// Reset undoes the setup of this server. It is safe to repeat after an interruption.
func (here *Host) Reset(o ResetOptions) error {
	if here.Lost != nil { // What the setup has changed was noted in the state.
		return here.Lost
	}
	if !here.Begun { // at most, remove the rest of a reset that was killed
		if !o.DryRun {
			if _, err := teardown.Sweep(here.Paths); err != nil {
				return err
			}
		}
		here.Notef("this server is not part of a cluster; there is nothing to undo")
		return nil
	}
	if here.Identity != nil && here.IsManager() && !o.Force {
		members, err := here.Store.Members(here.Ctx)
		if err != nil {
			return err
		}
		if len(members) > 0 {
			if err := here.CheckFence(here.Ctx); err != nil {
				return err // the nodes are its successor's, and must not be reset
			}
			names := lists.Map(members, func(n cluster.Node) string { return n.Name })
			return fault.Hint(fault.New(fault.Failed, "this manager still has nodes, which would be left without a manager: %s", human.JoinAtMost(names, 12)),
				"remove them first by running on each: iwx-cluster-setup reset\nor abandon them: iwx-cluster-setup reset --force")
		}
	}
	notify := here.Identity != nil && here.Identity.Role == cluster.RoleNode && !o.Local
	mariaDB, err := here.planMariaDBReturn()
	if err != nil {
		return err
	}
	restartsMariaDB := mariaDB != nil && mariaDB.Restarts()
	filtered := strings.Join(ownphp.Filtered(here.Root), " and ")
	if o.DryRun {
		if restartsMariaDB {
			here.Printf("would drop the cluster's accounts in MariaDB, and restart it to listen as before\n")
		}
		if filtered != "" {
			here.Printf("would restart %s without the filter for file locks\n", filtered)
		}
		return here.printReset(notify)
	}
	question := "undo the unfinished setup of this server?"
	if here.Identity != nil {
		question = fmt.Sprintf("undo the setup of %s?", here.Description())
		if here.IsManager() {
			question = fmt.Sprintf("undo the setup of %s, with its CA, queue and history?", here.Description())
		}
	}
	if !o.Yes {
		if restartsMariaDB {
			here.Notef("MariaDB will restart")
		}
		if filtered != "" {
			here.Notef("%s will restart", filtered)
		}
		if err := here.Ask("%s", question); err != nil {
			return err
		}
	}
	if err := here.Lock(); err != nil {
		return err
	}
	return here.reset(notify, mariaDB)
}

// planMariaDBReturn returns nil for a server that stays in its cluster, or has never been in one.
func (here *Host) planMariaDBReturn() (*feature.MariaDBReturn, error) {
	if here.Identity == nil || here.Rejoins {
		return nil, nil
	}
	return feature.PlanMariaDBReturn(here.Ctx, here.Server)
}

// printReset prints what would be undone.
func (here *Host) printReset(notify bool) error {
	list, err := here.Store.Undos(here.Ctx)
	if err != nil {
		return err
	}
	if notify {
		here.Printf("would notify the manager at %s that node %s is leaving\n", here.Identity.Manager, here.Identity.Name)
	}
	if here.Identity != nil {
		changes, err := here.Converger().Plan(here.Ctx, converge.Document{})
		if err != nil {
			return err
		}
		if err := here.PrintChanges(changes); err != nil {
			return err
		}
	}
	shares, err := here.Teardown().MountedShares(list)
	if err != nil {
		return err
	}
	for _, share := range shares {
		here.Printf("would move %s to %s, or else keep it mounted there\n", share.Files, share.Path)
	}
	words := map[string]string{teardown.Unit: "stop and disable", teardown.File: "remove", teardown.Directory: "remove"}
	for _, u := range list {
		here.Printf("would %s %s\n", words[u.Kind], here.Teardown().Target(u))
	}
	return here.Printf("would remove %s\n", here.State)
}

// reset undoes the setup: first what came from the cluster, then what the setup has made.
func (here *Host) reset(notify bool, mariaDB *feature.MariaDBReturn) error {
	release, err := here.StopDaemon()
	if err != nil {
		return err
	}
	defer release.Close()
	if !here.Sandboxed() { // A daemon that was killed during a switchover leaves clients on hold.
		vip.Release(here.Ctx, command.Run)
	}
	if err := here.listStrandedFiles(); err != nil {
		return err
	}
	if here.Identity != nil && here.IsManager() && here.HasSystemd() { // iwx-lb start enables it, and on a node it would fail for ever
		if err := systemd.Do(here.Ctx, "disable --no-reload", local.BalanceUnit); err != nil {
			return err
		}
		if here.Rejoins && slices.Contains(here.OptionalUnits(), local.MetricsUnit) {
			if err := systemd.DisableNow(here.Ctx, local.MetricsUnit); err != nil {
				return err
			}
		}
	}
	if here.Identity != nil && here.IsManager() && here.CheckFence(here.Ctx) == nil {
		// A manager that has been waiting since its boot is still read-only. A restart of MariaDB ends that too.
		_ = replication.ReplicaOf(here.Server).Lead(here.Ctx, false)
		if err := crontabs.Resume(here.Ctx, here.Server); err != nil {
			return fault.Hint(err, "fix the cause and run it again: iwx-cluster-setup reset")
		}
	}
	left, err := ownphp.Disable(here.Ctx, here.Root)
	if err != nil {
		return fault.Hint(err, "fix the cause and run it again: iwx-cluster-setup reset")
	}
	ofBalancing, err := here.endBalancing()
	if err != nil {
		return fault.Hint(err, "fix the cause and run it again: iwx-cluster-setup reset")
	}
	left = append(left, ofBalancing...)
	if mariaDB != nil {
		inMariaDB, err := mariaDB.Run(here.Ctx)
		if err != nil {
			return fault.Hint(err, "fix the cause and run it again: iwx-cluster-setup reset")
		}
		left = append(left, inMariaDB...)
	}
	held := 0
	if here.Identity != nil {
		if held, err = mailserver.Hold(here.Ctx, here.Root); err != nil {
			return err
		}
		takeBack := appliers.TakeBack
		if here.Rejoins {
			takeBack = appliers.Resign
		}
		if err := takeBack(here.Ctx, here.Server, here.Now); err != nil {
			return fault.Hint(err, "nothing else has been undone yet; fix the cause and run it again: iwx-cluster-setup reset")
		}
	}

	// Notify the manager. The node also leaves if that fails.
	if notify {
		ctx, cancel := context.WithTimeout(here.Ctx, leaveLimit)
		defer cancel()
		client, err := here.ManagerClient(ctx, nil, here.Now)
		if err == nil {
			err = client.Leave(ctx)
			client.Close()
		}
		switch {
		case err == nil, cluster.ReasonOf(err) == cluster.RefusedDeleted: // it knows already
		case cluster.ReasonOf(err) == cluster.RefusedReplaced: // Another machine may be this node now.
			here.Warnf("the manager was not notified: %v; if no other server has replaced this one, run there: iwx-node delete %s",
				err, here.Identity.Name)
		case errors.Is(here.Ctx.Err(), context.Canceled):
			return here.Ctx.Err()
		default:
			here.Warnf("cannot notify the manager: %v; on the manager, run: iwx-node delete %s", err, here.Identity.Name)
		}
	}

	// A running command does not end with the daemon.
	running := uint64(0)
	if here.Identity != nil && !here.IsManager() {
		if saved, err := here.Store.Journal(here.Identity).Load(here.Ctx); err == nil && saved.Open != nil {
			running = saved.Open.Seq
		}
	}

	// Undo what the setup has made, and print what is left.
	config, err := conf.Load(here.Ctx, here.Paths.Config)
	if err != nil { // Invalid settings must not keep a server in its cluster.
		config = conf.Default()
	}
	here.unmarkShares(&config)
	hadReserve := reserve.Enabled(here.Paths)
	if here.Identity != nil { // After a lost state, the keys are older than its notes. They would look like another loss.
		if err := os.RemoveAll(here.PKI); err != nil {
			return err
		}
	}
	kept, err := here.UndoAll()
	if err != nil {
		return fault.Hint(err, "fix the cause and run it again: iwx-cluster-setup reset")
	}
	if here.Identity == nil {
		here.Notef("the unfinished setup has been undone")
	} else {
		here.Notef("this server is no longer %s", here.Description())
	}
	if !here.Rejoins {
		left = append(left, standbyCopies(here.Root, &config, kept)...)
	}
	for _, what := range append(kept, left...) {
		here.Notef("left: %s", what)
	}
	if held > 0 {
		here.Notef("left: %s in the Postfix queue, on hold until this server joins a cluster with mail; to deliver them with its own settings: postsuper -r ALL hold", human.Count(held, "message", "messages"))
	}
	if hadReserve {
		here.Notef("not undone: the disk's reserved blocks, and until the next boot the memory limit of user.slice")
	}
	if running != 0 {
		here.Notef("left: the command for entry %d, which may still be running", running)
	}
	if here.Identity != nil && here.Identity.Role == cluster.RoleNode {
		here.Notef("not undone: changes made by queued commands, such as packages, users and files")
	}
	return nil
}

// PrintChanges prints the changes that a converger would make. It fails if one is unknown.
func (here *Host) PrintChanges(changes []converge.Change) error {
	failed := false
	for _, change := range changes {
		if change.Err != nil {
			here.Warnf("%s: %v", change.Item, change.Err)
			failed = true
		} else {
			here.Printf("would %s\n", change.Text)
		}
	}
	if failed {
		return fault.WithCode(fault.ErrReported, fault.Unhealthy)
	}
	return nil
}

// Forget makes here a server that is not set up, after Reset.
func (here *Host) Forget() {
	here.lockFile.Close()
	here.Identity, here.Begun, here.lockFile = nil, false, nil
}
