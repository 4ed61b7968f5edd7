package maintenance

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/nodestatus"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// settleTime is how long the health checks may take to notice a service that an upgrade has broken.
const settleTime = 10 * time.Second

// iwxOrder returns the servers that get iwx before those in the list have their turns. No node may have a newer version
// than its manager, so that includes the manager, and a standby that is about to take over.
func (v *view) iwxOrder(servers []string) []string {
	order := []string{v.Identity.Name}
	for _, name := range servers {
		if name == v.Identity.Name {
			name = v.standby
		}
		if name != "" && !slices.Contains(order, name) {
			order = append(order, name)
		}
	}
	return order
}

// upgradeIwx has each server download its updates and install iwx, which needs no drain. So a broken repository stops
// the run before any server is out of service.
func (r *runner) upgradeIwx(ctx context.Context) error {
	for len(r.First) > 0 {
		name := r.Current()
		v, err := r.await(ctx, "downloading the updates, and upgrading iwx", func(*view) error { return nil })
		if err != nil {
			return err
		}
		res, err := r.stage(ctx, v, name, order{IwxHeld: r.IwxHeld})
		if err != nil {
			if res.Begun && v.node(name) != nil && ctx.Err() == nil {
				err = cmp.Or(r.drain(ctx, v, name), err)
			}
			return err
		}
		if name == r.Identity.Name {
			r.IwxHeld = res.Held
		}
		if !res.More && !v.leftDrained(name) {
			r.Idle = append(r.Idle, name)
		}
		r.First = r.First[1:]
		if program, _ := os.Readlink("/proc/self/exe"); strings.HasSuffix(program, " (deleted)") {
			// The new version continues the run, since this one may not be able to read its state.
			if err := r.write(r.Paths); err != nil {
				return err
			}
			if err := systemd.Do(ctx, "restart --no-block", unit); err != nil {
				return err
			}
			return cmp.Or(wait.Sleep(ctx, r.Timeout), fault.New(fault.Failed, "%s did not restart", unit))
		}
	}
	return nil
}

// upgrade has a drained server install its updates and restart its services. It reports whether a reboot has to follow.
func (r *runner) upgrade(ctx context.Context, v *view, name string) (reboot bool, err error) {
	if err := r.step("installing the updates"); err != nil {
		return false, err
	}
	res, err := r.stage(ctx, v, name, order{Rest: true})
	if err != nil || res.Reboot {
		return res.Reboot, err
	}
	if err := r.step("waiting until it is healthy"); err != nil || v.services == nil {
		return false, err
	}
	return false, wait.Sleep(ctx, settleTime)
}

// stage has a server carry out an order, and adds what it has done to the results.
func (r *runner) stage(ctx context.Context, v *view, name string, o order) (res result, err error) {
	o.KeepConfig, o.Until = r.KeepConfig, r.Now().Add(r.Timeout)
	text, _ := json.Marshal(o)
	var out []byte
	log := "journalctl -u iwx-reboot"
	if node := v.node(name); node == nil {
		out, err = r.stageHere(ctx, text)
	} else {
		var a *state.Attempt
		if a, err = r.replay(ctx, node, text, "iwx-node", "upgrade", "--stage"); err == nil {
			out, log = a.Stdout.Head, fmt.Sprintf("iwx-queue show %d", a.Seq)
		}
	}
	if err == nil {
		err = json.Unmarshal(out, &res)
	}
	if res.Done != nil {
		r.Results = append(r.Results, name+": "+strings.Join(res.Done, "; "))
		r.Notef("%s", r.Results[len(r.Results)-1])
	}
	if err != nil || res.Error == "" {
		return res, err
	}
	hint := "for the full output: " + log
	if res.Question {
		hint += "\nto keep edited files on all servers, add --keep-config\nor answer it on " + name + ": dpkg --configure --pending"
	}
	return res, fault.Hint(fault.New(fault.Failed, "%s: the upgrade failed: %s", name, res.Error), "%s", hint)
}

// stageHere carries out an order on the manager. As on a node, that continues even if the run stops.
func (r *runner) stageHere(ctx context.Context, input []byte) ([]byte, error) {
	cmd := command.Tool(context.WithoutCancel(ctx), r.Root, "iwx-node", "upgrade", "--stage")
	cmd.Stdin, cmd.Stderr = bytes.NewReader(input), r.log
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	var out []byte
	_, err := new(wait.Calls).Do(ctx, "stage", r.Now(), 0, func(context.Context) (err error) { out, err = command.Capture(cmd); return err })
	if err != nil {
		return nil, fault.Hint(fmt.Errorf("%s: %w", r.Step, err), "journalctl -u iwx-reboot")
	}
	return out, nil
}

// replay runs a command on a node, and returns its attempt. The entry has no time limit, which would kill dpkg halfway.
func (r *runner) replay(ctx context.Context, node *nodestatus.Row, input []byte, argv ...string) (a *state.Attempt, err error) {
	op, err := r.enqueue(ctx, node, queue.Command{Argv: argv, Stdin: input})
	if err != nil {
		return nil, err
	}
	took, seq, filter := wait.Stopwatch(), op.Seq, state.AttemptFilter{Nodes: []string{node.ID}, Epoch: op.Epoch, Seq: op.Seq, Limit: 1}
	err = wait.Until(ctx, wait.Every(time.Second/2), func() (bool, error) {
		switch list, err := r.Store.Attempts(ctx, filter); {
		case err != nil:
			return false, err
		case len(list) > 0 && list[0].Outcome == cluster.OutcomeDone:
			a = &list[0]
		case len(list) > 0 && list[0].Outcome != "" && list[0].Outcome != cluster.OutcomeUnknown: // That one is repeated.
			return false, fault.New(fault.Failed, "%s: entry %d: %s", r.Step, seq, list[0].Outcome)
		case took() > r.Timeout:
			return false, fault.New(fault.Failed, "%s: entry %d has not finished after %s", r.Step, seq, human.Duration(r.Timeout))
		}
		return a != nil, nil
	})
	return a, fault.Hint(err, "iwx-queue show %d", seq)
}
