// Package reboot restarts the servers of a cluster one at a time, while the others serve.
//
// A Plan is a file on the manager, and a systemd unit works through it, so it outlasts the terminal and a crash. Only
// nodes are ever rebooted. When it is the manager's turn, it passes the plan to the standby, which takes over; the old
// manager rejoins, and is then rebooted like any other node.
package reboot

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

const unit = "iwx-reboot.service"

// Plan is what is left of a run.
type Plan struct {
	Servers  []string      `json:"servers"` // the first one is under way
	Timeout  time.Duration `json:"timeout"` // for each wait
	Operator string        `json:"operator"`

	Boot      string    `json:"boot,omitempty"`      // the first server's boot ID before its reboot
	Successor string    `json:"successor,omitempty"` // the standby, during the switchover
	Passed    time.Time `json:"passed,omitzero"`     // when the plan went to it

	Step      string `json:"step,omitempty"`
	Error     string `json:"error,omitempty"` // why it has stopped
	Hint      string `json:"hint,omitempty"`
	Cancelled bool   `json:"cancelled,omitempty"`
}

func file(paths host.Paths) string { return filepath.Join(paths.Lib, "reboot.json") }

// lockFile is locked while Run is at work. It is outside the directory that a rejoin removes.
func lockFile(paths host.Paths) string { return paths.Run + "-reboot.lock" }

// Read returns a server's plan, or nil if its last one has succeeded.
func Read(paths host.Paths) *Plan {
	text, err := os.ReadFile(file(paths))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	p := &Plan{}
	if err := cmp.Or(err, json.Unmarshal(text, p)); err != nil {
		p.Error = fmt.Sprintf("%s: %v", file(paths), err)
	}
	if info, err := os.Stat(file(paths)); err == nil && p.Error == "" && wait.FileAge(info.ModTime()) > time.Minute {
		if runs, _ := flock.IsLocked(lockFile(paths)); !runs {
			p.Error, p.Hint = unit+" is not running", "systemctl start iwx-reboot\nto dismiss this: iwx-node reboot --cancel"
		}
	}
	return p
}

func (p *Plan) write(paths host.Paths) error {
	text, _ := json.Marshal(p)
	return atomicfile.Write(file(paths), text, 0o600)
}

// Current returns the server whose turn it is, or "" if the plan is nil or has stopped.
func (p *Plan) Current() string {
	if p == nil || p.Error != "" || len(p.Servers) == 0 {
		return ""
	}
	return p.Servers[0]
}

// Report returns a node's part of its status.
func Report(paths host.Paths) *cluster.RebootStatus {
	id, _ := os.ReadFile(bootID)
	s := &cluster.RebootStatus{Boot: strings.TrimSpace(string(id)), Needed: needed(paths.Root)}
	if p := Read(paths); p != nil && p.Successor != "" {
		s.Promoting, s.Failed = p.Error == "", p.Error
	}
	return s
}

const bootID = "/proc/sys/kernel/random/boot_id"

// needed reports whether a package has asked for a reboot, or a kernel has been installed since the last one.
func needed(root string) bool {
	var uptime unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &uptime)
	_, err := os.Stat(filepath.Join("/", root, "run/reboot-required"))
	kernels, _ := filepath.Glob(filepath.Join("/", root, "boot/vmlinuz-*"))
	return err == nil || slices.ContainsFunc(kernels, func(name string) bool {
		var stat unix.Stat_t
		return unix.Lstat(name, &stat) == nil && wait.FileAge(time.Unix(stat.Ctim.Unix())) < time.Duration(uptime.Nano())
	})
}

// waiting returns the servers that need a reboot.
func waiting(s *local.Server, nodes []nodestatus.Row) (names []string) {
	if needed(s.Root) {
		names = append(names, s.Identity.Name)
	}
	for i := range nodes {
		if r := nodes[i].Status.Reboot; r != nil && r.Needed {
			names = append(names, nodes[i].Name)
		}
	}
	return names
}

// Conditions describes the manager's plan, or else names the servers that need a reboot.
func Conditions(s *local.Server, nodes []nodestatus.Row) []condition.Condition {
	c := condition.Condition{Kind: "reboot", Advice: true}
	switch p, names := Read(s.Paths), waiting(s, nodes); {
	case p.Current() != "":
		c.State, c.Detail = "running", p.Step
	case p != nil && p.Error != "" && !p.Cancelled:
		c.State, c.Severity, c.Advice, c.Detail, c.Hint = "stopped", condition.Warning, false, p.Error, p.Hint
	case names != nil:
		c.State, c.Detail = "needed", human.JoinAtMost(names, 4)+"; iwx-node reboot --all --if-needed"
	default:
		return nil
	}
	return []condition.Condition{c}
}

// Options select the servers.
type Options struct {
	Names    []string // none: all
	IfNeeded bool
	Timeout  time.Duration
}

// Prepare returns a plan and a sentence for each of its servers, or the reason why it would be unsafe.
func Prepare(ctx context.Context, s *local.Server, o Options) (p *Plan, lines []string, err error) {
	if err := checkIdle(s); err != nil {
		return nil, nil, err
	}
	v, err := look(ctx, s)
	if err != nil {
		return nil, nil, err
	}
	for _, name := range o.Names {
		if _, err := v.Find(name); err != nil {
			return nil, nil, err
		}
	}
	order := lists.Map(v.nodes, func(r nodestatus.Row) string { return r.Name })
	order = append(slices.DeleteFunc(order, func(name string) bool { return name == v.standby }), v.standby, s.Identity.Name)
	p = &Plan{Timeout: o.Timeout, Operator: s.Operator()}
	for _, name := range order {
		node, line := v.node(name), "drain, reboot, wait until it is healthy, undrain"
		switch {
		case name == "", len(o.Names) > 0 && !slices.Contains(o.Names, name):
			continue
		case node != nil && node.Status.Reboot == nil:
			return nil, nil, cmp.Or(v.healthy(name), tooOld(name))
		case o.IfNeeded && !slices.Contains(waiting(s, v.nodes), name):
			continue
		case node == nil:
			if err := v.canSwitch(); err != nil {
				return nil, nil, err
			}
			line = "switch over to " + v.standby + ", rejoin as the standby, " + line
		case v.drainedByHand(node.ID, ""):
			line = "reboot; it stays drained"
		}
		if err := v.canSpare(name); err != nil && node != nil {
			return nil, nil, err
		}
		p.Servers, lines = append(p.Servers, name), append(lines, name+": "+line)
	}
	for _, d := range v.Setup.Drains {
		if name := v.Name(d.Server); d.Who == lb.RebootDrainer && !slices.Contains(p.Servers, name) {
			return nil, nil, fault.Hint(fault.New(fault.Failed, "an earlier run has left %s drained", name), "iwx-node undrain %s", name)
		}
	}
	if err := v.healthy(p.Servers...); err != nil && p.Servers != nil {
		return nil, nil, fmt.Errorf("the cluster is not healthy: %w", err)
	}
	return p, lines, nil
}

func checkIdle(s *local.Server) error {
	if name := Read(s.Paths).Current(); name != "" {
		return fault.Hint(fault.New(fault.Busy, "another run is rebooting %s", name), "iwx-node reboot --follow\niwx-node reboot --cancel")
	}
	return nil
}

func tooOld(name string) error {
	return fault.Hint(fault.New(fault.Failed, "%s has an earlier version of iwx", name), "upgrade it first; see iwx-install(7)")
}

func errNoSystemd() error {
	return fault.New(fault.Failed, "servers can only be rebooted with systemd, and without --root")
}

// Start stores a plan, and starts the unit that calls Run.
func Start(ctx context.Context, s *local.Server, p *Plan) error {
	if s.Sandboxed() || !host.SystemdRunning() {
		return errNoSystemd()
	}
	if err := checkIdle(s); err != nil {
		return err
	}
	if err := p.write(s.Paths); err != nil {
		return err
	}
	return systemd.Do(ctx, "start", unit)
}

// Accept starts the plan that the manager has passed to this standby, unless the manager has stopped waiting for that.
func Accept(ctx context.Context, s *local.Server, text io.Reader) error {
	p := &Plan{}
	if err := json.NewDecoder(text).Decode(p); err != nil || s.Now().Sub(p.Passed) > p.Timeout || checkIdle(s) != nil {
		return err
	}
	return Start(ctx, s, p)
}

// Follow prints the steps of the plan on this server until it ends there, and returns its error. A plan that has
// moved on to the standby has not succeeded yet, and this server goes down before it can.
func Follow(ctx context.Context, s *local.Server) error {
	last := &Plan{}
	return wait.Until(ctx, wait.Every(200*time.Millisecond), func() (bool, error) {
		p := Read(s.Paths)
		switch {
		case p == nil && last.Successor != "":
			return true, fault.Hint(fault.New(fault.Busy, "the run continues on %s, which is now the manager and will reboot this server next", last.Successor),
				"for the result, on %s: iwx-node reboot --follow", last.Successor)
		case p == nil:
			s.Notef("no reboots are left to do")
		case p.Error != "":
			return true, fault.Hint(fault.New(fault.Failed, "%s", p.Error), "%s", p.Hint)
		case p.Step != last.Step:
			s.Notef("%s", p.Step)
		}
		last = p
		return p == nil, nil
	})
}

// Cancel stops the plan, or dismisses its error. The server whose turn it was may be rebooting, and so stays drained.
func Cancel(ctx context.Context, s *local.Server) error {
	p := Read(s.Paths)
	switch {
	case p.Current() == "":
		return atomicfile.Remove(file(s.Paths))
	case p.Successor != "":
		return fault.Hint(fault.New(fault.Busy, "%s is taking over", p.Successor), "afterwards, on %s: iwx-node reboot --cancel", p.Successor)
	}
	if err := systemd.Do(ctx, "stop", unit); err != nil {
		return err
	}
	p.Error, p.Hint, p.Cancelled = "the run was cancelled", "once it is healthy: iwx-node undrain "+p.Current(), true
	s.Hint(p.Hint)
	return p.write(s.Paths)
}
