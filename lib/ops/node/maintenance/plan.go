// Package maintenance implements iwx-node reboot and iwx-node upgrade: one server at a time, while the others serve.
//
// A Plan is a file on the manager, and a systemd unit works through it, so it outlasts the terminal and a crash. Only
// nodes are ever rebooted. When it is the manager's turn, it passes the plan to the standby, which takes over; the old
// manager rejoins, and is then rebooted like any other node. The exception is an upgrade without a standby.
//
// An upgrade first downloads the updates and installs iwx everywhere, and then gives each server its turn (upgrade.go).
// The server does its part in a process of its own (stage.go).
//
// A plain reboot or poweroff takes the same steps. The daemon's Guard delays it: a node leaves the pools, and a manager
// with standby.on_shutdown passes a plan to the standby (decide.go, shutdown.go), and rejoins after its boot (resume.go).
package maintenance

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

	"iwx/lib/condition"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/host"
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

	Upgrade    bool     `json:"upgrade,omitempty"`
	KeepConfig bool     `json:"keep_config,omitempty"`
	InPlace    bool     `json:"in_place,omitempty"` // the manager is upgraded without a switchover
	First      []string `json:"first,omitempty"`    // those that have yet to get iwx, before any server's turn
	Idle       []string `json:"idle,omitempty"`     // those that have nothing else to install or restart
	IwxHeld    bool     `json:"iwx_held,omitempty"` // apt keeps back iwx on the manager
	Results    []string `json:"results,omitempty"`

	Boot      string    `json:"boot,omitempty"`      // the first server's boot ID before its reboot
	Successor string    `json:"successor,omitempty"` // the standby, during the switchover
	Passed    time.Time `json:"passed,omitzero"`     // when the plan went to it

	AtShutdown    bool   `json:"at_shutdown,omitempty"`    // the manager is shutting down, and is the only one in Servers
	SuccessorBoot string `json:"successor_boot,omitempty"` // with AtShutdown, the standby's boot ID
	Accepted      bool   `json:"accepted,omitempty"`       // this is the standby's copy
	Rejoining     bool   `json:"rejoining,omitempty"`      // with AtShutdown, the former manager has begun to rejoin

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
			p.Error, p.Hint = unit+" is not running", "systemctl start iwx-reboot\nto dismiss this: iwx-node "+p.verb()+" --cancel"
		}
	}
	return p
}

func (p *Plan) write(paths host.Paths) error {
	return atomicfile.WriteJSON(file(paths), p)
}

// Current returns the server whose turn it is, or "" if the plan is nil or has stopped.
func (p *Plan) Current() string {
	if p == nil || p.Error != "" || len(p.Servers) == 0 {
		return ""
	}
	if len(p.First) > 0 {
		return p.First[0]
	}
	return p.Servers[0]
}

// verb returns the verb of iwx-node that has made the plan.
func (p *Plan) verb() string {
	if p.Upgrade {
		return condition.KindUpgrade
	}
	return condition.KindReboot
}

// again returns the command that does what is left of the plan.
func (p *Plan) again() string {
	words := []string{"iwx-node", p.verb()}
	if p.KeepConfig {
		words = append(words, "--keep-config")
	}
	return strings.Join(append(words, p.Servers...), " ")
}

// Options select the servers.
type Options struct {
	Names    []string // none: all
	IfNeeded bool
	Timeout  time.Duration

	Upgrade    bool
	KeepConfig bool // answers dpkg's question about edited configuration files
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
	p = &Plan{Timeout: o.Timeout, Operator: s.Operator(), Upgrade: o.Upgrade, KeepConfig: o.KeepConfig}
	work := "reboot"
	if o.Upgrade {
		work, v.upgrade, v.repairs = "upgrade, restart services or reboot", true, true
		// A server at which an earlier run has stopped returns to service before another one leaves.
		order = append(lists.Filter(order, v.leftDrained), slices.DeleteFunc(slices.Clone(order), v.leftDrained)...)
	}
	for _, name := range order {
		node, line := v.node(name), "drain, "+work+", wait until it is healthy, undrain"
		switch {
		case name == "", len(o.Names) > 0 && !slices.Contains(o.Names, name):
			continue
		case node != nil && node.Status.Reboot == nil && !o.Upgrade:
			return nil, nil, cmp.Or(v.healthy(name), notReported(name))
		case o.IfNeeded && !needsReboot(statuses(s, v.nodes)[name]):
			continue
		case node == nil && o.Upgrade && v.standby == "":
			p.InPlace = true
		case node == nil:
			if err := v.canSwitch(); err != nil {
				return nil, nil, err
			}
			line = "switch over to " + v.standby + ", rejoin as the standby, " + line
		case v.drainedByHand(node.ID, ""):
			line = work + "; it stays drained"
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
	if o.Upgrade {
		p.First = v.iwxOrder(p.Servers)
		lines = slices.Insert(lines, 0, strings.Join(p.First, ", ")+": download the updates, and upgrade iwx")
	}
	return p, lines, nil
}

func checkIdle(s *local.Server) error {
	if p := Read(s.Paths); p.Current() != "" {
		return fault.Hint(fault.New(fault.Busy, "another run is %sing %s", strings.TrimSuffix(p.verb(), "e"), p.Current()),
			"iwx-node %s --follow\niwx-node %[1]s --cancel", p.verb())
	}
	return nil
}

func notReported(name string) error {
	return fault.Hint(fault.New(fault.Failed, "%s has not reported yet", name), "iwx-node show %s", name)
}

func errNoSystemd() error {
	return fault.New(fault.Failed, "servers can only be rebooted or upgraded with systemd, and without --root")
}

// Start stores a plan, and starts the unit that calls Run.
func Start(ctx context.Context, s *local.Server, p *Plan) error {
	if !s.HasSystemd() {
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
	if err := json.NewDecoder(text).Decode(p); err != nil {
		return err
	}
	if p.lapsed(s.Now(), host.BootID()) || readGuard(s.Paths).Stopping || checkIdle(s) != nil {
		return nil
	}
	p.Accepted = true
	return Start(ctx, s, p)
}

// lapsed reports whether the manager no longer waits for the standby, which has this boot ID, to accept the plan.
func (p *Plan) lapsed(now time.Time, boot string) bool {
	if p.AtShutdown {
		return now.Sub(p.Passed) > acceptLimit || boot != p.SuccessorBoot
	}
	return now.Sub(p.Passed) > p.Timeout
}

// Follow prints the steps of the plan on this server until it ends there, and returns its error. A plan that has
// moved on to the standby has not succeeded yet, and this server goes down before it can.
func Follow(ctx context.Context, s *local.Server, upgrade bool) error {
	last := &Plan{Upgrade: upgrade}
	return wait.Until(ctx, wait.Every(200*time.Millisecond), func() (bool, error) {
		p := Read(s.Paths)
		for i := len(last.Results); p != nil && i < len(p.Results); i++ {
			s.Notef("%s", p.Results[i])
		}
		switch {
		case p == nil && last.Successor != "":
			return true, fault.Hint(fault.New(fault.Busy, "the run continues on %s, which is now the manager and will %s this server next", last.Successor, last.verb()),
				"for the result, on %s: iwx-node %s --follow", last.Successor, last.verb())
		case p == nil:
			s.Notef("no %ss are left to do", last.verb())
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
		return fault.Hint(fault.New(fault.Busy, "%s is taking over", p.Successor), "afterwards, on %s: iwx-node %s --cancel", p.Successor, p.verb())
	}
	if err := systemd.Do(ctx, "stop", unit); err != nil {
		return err
	}
	p.Error, p.Hint, p.Cancelled = "the run was cancelled", "once it is healthy: iwx-node undrain "+p.Current(), true
	if p.Upgrade {
		p.Hint = "a node finishes the installation that it has begun\nto continue: " + p.again()
	}
	s.Hint(p.Hint)
	return p.write(s.Paths)
}
