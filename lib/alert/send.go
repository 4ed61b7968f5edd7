package alert

import (
	"context"
	"fmt"
	"mime"
	"os"
	"os/exec"
	"strings"
	"time"

	"iwx/lib/converge"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// Kind is the kind of the item that has a node tell when the manager is silent.
const Kind = "alert"

// Spec is the spec of the item, and the [alert] table of iwx.toml(5).
type Spec struct {
	Mail    []string      `json:"mail"`
	Command string        `json:"command"`
	Repeat  time.Duration `json:"repeat"`
	Delay   time.Duration `json:"delay"`
}

// Of returns the spec in the items of a profile, the zero Spec if there is none.
func Of(items []converge.Item) Spec { return converge.SpecOf[Spec](items, Kind) }

// Channel is a way to send messages.
type Channel struct {
	Name string // "mail" or "command"
	To   string // for people
	Send func(context.Context, *Message) error

	Queues bool // a message may still be on this server after Send
}

// Channels returns the ways that are set.
func (s *Spec) Channels() (ways []Channel) {
	if len(s.Mail) > 0 {
		send := func(ctx context.Context, m *Message) error { return mail(ctx, s.Mail, m) }
		ways = append(ways, Channel{Name: "mail", To: strings.Join(s.Mail, ", "), Send: send, Queues: true})
	}
	if s.Command != "" {
		send := func(ctx context.Context, m *Message) error {
			env := []string{"IWX_SUBJECT=" + m.Subject, "IWX_SERVER=" + m.Server, "IWX_VERDICT=" + m.Verdict}
			return run(ctx, "the command "+s.Command, m.Text, env, "sh", "-c", s.Command)
		}
		ways = append(ways, Channel{Name: "command", To: s.Command, Send: send})
	}
	return ways
}

// mail hands a message to sendmail(1), which keeps it until it is delivered.
func mail(ctx context.Context, to []string, m *Message) error {
	program, err := exec.LookPath("sendmail")
	if err != nil {
		program = "/usr/sbin/sendmail" // a user's PATH may lack the directory
		if _, err := os.Stat(program); err != nil {
			return fault.Hint(fault.New(fault.Failed, "cannot send mail: this server has no sendmail(1)"),
				"install a mail server, such as: %s", host.FamilyOf("").InstallPackages("postfix"))
		}
	}
	// RFC 3834 keeps others from answering it.
	text := fmt.Sprintf("To: %s\nSubject: %s\nAuto-Submitted: auto-generated\nMIME-Version: 1.0\n"+
		"Content-Type: text/plain; charset=utf-8\nContent-Transfer-Encoding: 8bit\n\n%s",
		strings.Join(to, ",\n\t"), mime.QEncoding.Encode("utf-8", m.Subject), m.Text)
	for _, node := range m.Relays {
		if run(ctx, "iwx-node", text, nil, "iwx-node", "exec", "--node", node, "--", "sendmail", "-i", "-t") == nil {
			break
		}
	}
	return run(ctx, program, text, nil, program, "-i", "-t")
}

// sendLimit limits the time of sendmail and of the command.
const sendLimit = time.Minute

// run runs a program with text on its standard input and env added to its environment. After sendLimit, it
// kills the program's process group. what names the program in the error, which also has its output.
func run(ctx context.Context, what, text string, env []string, name string, args ...string) error {
	ctx, cancel := fault.WithTimeout(ctx, sendLimit, what)
	defer cancel()
	cmd := command.Hook(ctx, env, name, args...)
	cmd.Stdin = strings.NewReader(text)
	output, err := command.Messages(cmd)
	if err == nil {
		return nil
	}
	text = oneLine(output)
	if text != "" {
		text = ": " + text
	}
	return fault.Hint(fault.New(fault.Failed, "%s failed: %w%s", what, fault.ExplainTimeout(ctx, err), text), "fix the cause, then run: iwx-node alert test")
}
