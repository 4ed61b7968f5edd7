package failover

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"time"

	"iwx/lib/converge"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// Kind is the kind of the item that gives a server its part in automatic failover. The daemon reads it.
const Kind = "failover"

// Role is a server's part. Its value is the server's node ID in corosync.
type Role int

// The roles.
const (
	Manager Role = 1 + iota
	Standby
	Witness
)

// Server is the manager, the standby or the witness.
type Server struct {
	Name    string     `json:"name"`
	Address netip.Addr `json:"address"`
}

// Ring is the three servers, in the order of their roles, and their key. The key differs for each manager and standby.
type Ring struct {
	Servers []Server `json:"servers,omitempty"` // none unless failover is armed
	Key     []byte   `json:"key,omitempty"`
}

// Spec is the spec of the item. The standby has it as soon as there is a fence to test.
type Spec struct {
	Ring
	Role Role   `json:"role"`
	Port uint16 `json:"port,omitempty"`

	// Only for the standby.
	Delay       time.Duration `json:"delay,omitempty"`
	PausedUntil time.Time     `json:"paused_until,omitzero"`
	Fence       Fence         `json:"fence,omitzero"`
	Test        uint64        `json:"test,omitempty"` // counts the requests to test the fence
}

// Of returns the spec in the items of a profile, the zero Spec if there is none.
func Of(items []converge.Item) Spec { return converge.SpecOf[Spec](items, Kind) }

// Armed reports whether there is a ring.
func (s *Spec) Armed() bool { return len(s.Servers) == int(Witness) }

// RingID changes whenever the ring does. It is "" without one.
func (s *Spec) RingID() string {
	if !s.Armed() {
		return ""
	}
	return digest(s.Ring, s.Role, s.Port)
}

// TestID changes whenever the fence has to be tested again.
func (s *Spec) TestID() string { return digest(s.Fence, s.Test) }

func digest(parts ...any) string {
	return fmt.Sprintf("%.8x", sha256.Sum256(fmt.Append(nil, parts...)))
}

// At returns where the server with a role listens. Failover must be armed.
func (s *Spec) At(role Role) netip.AddrPort {
	return netip.AddrPortFrom(s.Servers[role-1].Address, s.Port)
}

// Limits of the times in which there is no failover.
const (
	MaxPause = 7 * 24 * time.Hour
	Shutdown = 15 * time.Minute // after the manager has announced one
)

// Report is a node's part of its status.
type Report struct {
	Corosync Problem `json:"corosync,omitzero"` // why this server cannot be in the ring

	// Only from the standby.
	Decision    Decision  `json:"decision,omitzero"`
	Witness     string    `json:"witness,omitempty"`     // in the ring of that decision
	PausedUntil time.Time `json:"paused_until,omitzero"` // in the spec that it follows
	Tested      string    `json:"tested,omitempty"`      // Spec.TestID of the last test of the fence
	Fence       Problem   `json:"fence,omitzero"`        // why the last test failed
}

// ProblemOf returns an error as a Problem.
func ProblemOf(err error) Problem {
	if err == nil {
		return Problem{}
	}
	return Problem{strings.Join(strings.Fields(fault.Message(err)), " "), fault.HintOf(err)}
}

// Err returns the problem as an error, nil for none.
func (p Problem) Err() error {
	if p.Reason == "" {
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "%s", p.Reason), "%s", p.Hint)
}

// Fence has the administrator's commands for the manager's power.
type Fence struct {
	Target  Server        `json:"target"`
	Off     string        `json:"off"`
	Test    string        `json:"test"`
	Timeout time.Duration `json:"timeout"`
}

// HasTarget reports whether a fence command uses the server that it is given. Otherwise it names one of its own,
// which is the wrong one after a takeover.
func HasTarget(command string) bool { return strings.Contains(command, "IWX_TARGET") }

// Check fails if the commands cannot be used for automatic failover.
func (f *Fence) Check() error {
	const hint = "see FENCING in iwx-failover(7); after changing iwx.toml: systemctl reload iwx-queued"
	for _, setting := range [][2]string{{"standby.fence", f.Off}, {"standby.fence_test", f.Test}} {
		switch name, command := setting[0], setting[1]; {
		case command == "":
			return fault.Hint(fault.New(fault.Failed, "%s is not set", name), hint)
		case !HasTarget(command):
			return fault.Hint(fault.New(fault.Failed, "%s does not use $IWX_TARGET, so it would name the wrong server after a takeover", name), hint)
		}
	}
	if strings.TrimSpace(f.Off) == strings.TrimSpace(f.Test) {
		return fault.Hint(fault.New(fault.Failed, "standby.fence_test is the same as standby.fence, so a test would power the manager off"), hint)
	}
	if action := powerAction(f.Test); action != "" {
		return fault.Hint(fault.New(fault.Failed, "standby.fence_test would send %q to the manager's power control; it must only ask for the status", action),
			"fence agents reboot unless they are given -o status; "+hint)
	}
	return nil
}

// powerAction returns the action with which a call of a fence agent or ipmitool would change a server's power, or "".
// It only catches mistakes. An agent is told from an administrator's script by the options that name its device.
func powerAction(command string) string {
	command = strings.NewReplacer("\\\n", " ", `\n`, " ", `"`, "", "'", "").Replace(command)
	find := func(pattern string) []string { return regexp.MustCompile(pattern).FindStringSubmatch(command) }
	if m := find(`\bipmitool\s[^|;&\n]*\bpower\s+(on|off|cycle|reset|soft|diag)\b`); m != nil {
		return m[1]
	}
	if find(`\bfence_\w+(\s|$)`) == nil || find(`\bfence_\w+[^|;&\n]*\s(-[an]|--ip|--plug)|\b(ip|ipaddr|plug)=`) == nil {
		return ""
	}
	const action = `(?i)(?:\s-[a-z]?o\s*|--action\s+|\baction=)`
	if m := find(action + `(on|off|reboot|diag)\b`); m != nil {
		return m[1]
	}
	if find(action+`(status|monitor|list|\$)`) == nil {
		return "reboot"
	}
	return ""
}

// PowerOff runs the fence command.
func (f *Fence) PowerOff(ctx context.Context) error { return f.run(ctx, "the fence command", f.Off) }

// Try runs the command that reaches the fence device without using it.
func (f *Fence) Try(ctx context.Context) error {
	if err := f.Check(); err != nil {
		return err
	}
	if err := f.run(ctx, "the fence test", f.Test); err != nil {
		return fault.Hint(err, "fix the cause on the standby, then on the manager: iwx-standby failover test")
	}
	return nil
}

func (f *Fence) run(ctx context.Context, what, command string) error {
	return Shell(ctx, what, command, f.Timeout, "IWX_TARGET="+f.Target.Name, "IWX_TARGET_ADDRESS="+f.Target.Address.String())
}

// Shell runs an administrator's command with more variables, and kills all its processes after limit. The error has
// what and the output, but not the command, which may contain a password.
func Shell(ctx context.Context, what, line string, limit time.Duration, variables ...string) error {
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	output, err := command.Messages(command.Hook(limited, variables, "sh", "-c", line))
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case limited.Err() != nil:
		return fault.New(fault.Failed, "%s did not finish within %s", what, human.Duration(limit))
	}
	text := strings.Join(strings.Fields(output), " ")
	return fault.New(fault.Failed, "%s", strings.TrimSuffix(what+" failed: "+err.Error()+": "+fault.Shorten(text, 300), ": "))
}
