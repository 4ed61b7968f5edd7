package takeover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/alert"
	"iwx/lib/cluster"
	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/database"
	"iwx/lib/database/replication"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/status"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// FailoverUnit runs RunFailover.
const FailoverUnit = "iwx-failover.service"

// Attempt is an automatic failover that the standby's daemon has decided on. It is stored in host.Paths.Failover
// until it has succeeded, or the manager answers again.
type Attempt struct {
	Manager string           `json:"manager"`
	Reason  string           `json:"reason"`
	Failed  failover.Problem `json:"failed,omitzero"`
}

// ReadAttempt returns the attempt of a server, nil if there is none.
func ReadAttempt(s *local.Server) (*Attempt, error) {
	text, err := os.ReadFile(s.Paths.Failover)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	a := &Attempt{}
	if err == nil {
		err = json.Unmarshal(text, a)
	}
	return a, err
}

// Write stores the attempt.
func (a *Attempt) Write(s *local.Server) error {
	return atomicfile.WriteJSON(s.Paths.Failover, a)
}

// CheckReplicaFit fails if a failover to the standby s could lose confirmed database writes. seen is when the manager's
// MariaDB was last known to run, and running says that it still does.
func CheckReplicaFit(ctx context.Context, s *local.Server, spec standby.Spec, running bool, seen, now time.Time) error {
	mirror, err := standby.ReadState(filepath.Join("/", s.Root, spec.Directory))
	if err != nil || !mirror.Databases {
		return err
	}
	if age := min(wait.Between(mirror.Replica, seen, now), wait.Between(mirror.Received, seen, now)); mirror.Replica.IsZero() || cluster.MirrorIsOld(age, mirror.Interval(spec.Interval)) {
		return fault.Hint(fault.New(fault.Failed, "the database replica is not up to date"), "on the manager: iwx-node show %s", s.Identity.Name)
	}
	return replication.ReplicaOf(s).Intact(ctx, running)
}

// CheckFit fails unless the standby s has the mirror and backup to replace the manager without --force. seen is the
// manager's last answer.
func CheckFit(s *local.Server, spec standby.Spec, seen, now time.Time) (err error) {
	spec.Directory = filepath.Join("/", s.Root, spec.Directory)
	f := Facts{PromoteOptions: PromoteOptions{Automatic: true}, Spec: spec, Seen: seen, Now: now}
	if f.Mirror, err = standby.ReadState(spec.Directory); err != nil {
		return err
	}
	show := "on the manager: iwx-node show " + s.Identity.Name
	if step := judgeMirror(f); step.Action == Refuse {
		return fault.Hint(fault.New(fault.Failed, "the mirror is incomplete or too old: %s", step.Reason), "%s", show)
	}
	key, _ := standby.Key(s.StandbyKey).Read()
	shelf := s.Shelf()
	list, err := shelf.List(now)
	if err == nil && !slices.ContainsFunc(list, func(b statebackup.Kept) bool { return statebackup.Opens(shelf.Path(b.Name), key) }) {
		err = fault.Hint(fault.New(fault.Failed, "the standby has no backup that it can decrypt"), "on the manager: iwx-cluster-setup backup")
	}
	return err
}

// transcript also keeps what a promotion says, for the alert.
type transcript struct {
	local.UI
	lines []string
}

func (t *transcript) Notef(format string, args ...any) {
	t.lines = append(t.lines, fmt.Sprintf(format, args...))
	t.UI.Notef(format, args...)
}

func (t *transcript) Warnf(format string, args ...any) {
	t.lines = append(t.lines, "warning: "+fmt.Sprintf(format, args...))
	t.UI.Warnf(format, args...)
}

// nodesLimit is how long an automatic failover waits for the other nodes.
const nodesLimit = time.Minute

// RunFailover carries out the stored Attempt. It alerts the administrators once this server is the manager. If it
// fails before that, the daemon alerts them.
func RunFailover(here *setup.Host) error {
	attempt, err := ReadAttempt(here.Server)
	if err != nil {
		return err
	}
	if attempt == nil || attempt.Failed.Reason != "" {
		return fault.Hint(fault.New(fault.Failed, "iwx-queued has not requested a failover"), "to take over by hand: iwx-standby promote")
	}
	said := &transcript{UI: here.UI}
	here.UI = said
	said.Notef("automatic failover from %s: %s", attempt.Manager, attempt.Reason)
	err = Promote(here, PromoteOptions{Automatic: true, Verbose: true, Timeout: nodesLimit})
	if here.Ctx.Err() != nil {
		return err // this server is shutting down, and its daemon resumes or reports the attempt
	}
	if here.Identity == nil || !here.IsManager() {
		attempt.Failed = failover.ProblemOf(err)
		return errors.Join(err, attempt.Write(here.Server))
	}
	verdict, lines := "failover done", slices.DeleteFunc(said.lines, func(line string) bool { return strings.HasPrefix(line, "phase ") })
	if err != nil {
		verdict, lines = "failover incomplete", append(lines, "error: "+fault.Message(err), "next: fix the cause, then on "+here.Identity.Name+": iwx-standby promote")
	} else if used, _ := replication.OnManager(here.Ctx, here.Server); used {
		if err := database.CheckWritable(here.Ctx, here.Server); err != nil {
			verdict, lines = "failover incomplete", append(lines, "error: "+fault.Message(err), "next: "+fault.HintOf(err))
		}
	}
	subject := fmt.Sprintf("%s: %s; it has replaced %s as the manager", here.Identity.Name, verdict, attempt.Manager)
	if verdict == "failover done" && status.SitesAreUp(here.Ctx, here.Server) {
		subject = alert.Up.String() + " again; " + subject
	}
	message := &alert.Message{
		Subject: "[" + here.Identity.ClusterName + "] " + subject,
		Server:  here.Identity.Name, Verdict: verdict, Text: strings.Join(lines, "\n") + "\n",
	}
	for _, channel := range (*alert.Spec)(&here.Config.Alert).Channels() {
		if failed := channel.Send(here.Ctx, message); failed != nil {
			here.Warnf("cannot send the alert: %s", fault.Message(failed))
		}
	}
	return errors.Join(err, atomicfile.Remove(here.Paths.Failover))
}
