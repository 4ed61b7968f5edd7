package nodetool

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"iwx/lib/alert"
	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/alertmail"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
	"iwx/lib/tool/view"
)

type alertVerbs struct {
	List      alertListVerb `cmd:"" journal:"no" help:"List current problems and when they were reported."`
	Test      alertTestVerb `cmd:"" help:"Send a test alert."`
	Silence   silenceVerb   `cmd:"" help:"Send no alerts about servers for a while."`
	Unsilence unsilenceVerb `cmd:"" help:"End a silence early."`

	Failed alertFailedVerb `cmd:"" journal:"no" hidden:"" help:"Report a failed unit (for systemd)."`
}

type alertListVerb struct{ cli.Output }

// Run lists the problems that iwx-queued has seen, once for each way of alerting (mail or command). It
// leaves out problems that ended before they were reported.
func (v *alertListVerb) Run(c *cli.Context, server *local.Server) error {
	memories, err := server.Store.Alerts(c)
	if err != nil {
		return err
	}
	type row struct {
		alert.Told
		way string
	}
	var rows []row
	for _, way := range slices.Sorted(maps.Keys(memories)) {
		told := memories[way].Told
		for _, key := range slices.Sorted(maps.Keys(told)) {
			if t := told[key]; t.Lasts || t.Said != "" {
				rows = append(rows, row{t, way})
			}
		}
	}
	ways, err := alertWays(c, server)
	if err != nil {
		return err
	}
	if v.Human() {
		view.NoteSilences(c, server)
	}
	empty := ""
	if len(ways) == 0 { // then nothing looks for problems
		empty = "alerts are disabled: " + fault.Message(noWays(server)) + "; see iwx-node alert test"
	}
	return cli.Table[row]{Singular: "problem", Plural: "problems", Empty: empty, Columns: []cli.Column[row]{
		{Name: "server", Value: func(r row) any { return r.Server }},
		{Name: "problem", Value: func(r row) any {
			if r.Lasts {
				return human.Mark{Text: r.Verdict, Level: human.Bad}
			}
			return human.Mark{Text: r.Verdict + " (over)", Level: human.Good}
		}},
		{Name: "since", Value: func(r row) any { return r.Since }},
		{Name: "reported", Value: func(r row) any {
			if r.Said == "" {
				return time.Time{}
			}
			return r.SaidAt
		}},
		{Name: "by", Value: func(r row) any { return r.way }},
	}}.Write(c, v.Output, rows)
}

type alertTestVerb struct{}

// Run sends a message in each way that is set. It fails if one does, or if the mail does not leave this server.
func (v *alertTestVerb) Run(c *cli.Context, server *local.Server) error {
	spec, err := alertSpec(c, server)
	if err != nil {
		return err
	}
	ways := spec.Channels()
	if len(ways) == 0 {
		return noWays(server)
	}
	began := c.Now()
	if err := send(c, ways, alert.Test(server.Identity.ClusterName, server.Identity.Name)); err != nil {
		return err
	}
	if len(spec.Mail) == 0 {
		return nil
	}
	return alertmail.Await(c, server, spec.Mail, began)
}

// noWays returns the error for a server that sends no messages.
func noWays(server *local.Server) error {
	if !server.IsManager() {
		return fault.Hint(fault.New(fault.Failed, "this node does not send alerts; its manager does"), "run this on the manager at %s: iwx-node alert test", server.ManagerPlace())
	}
	return fault.Hint(fault.New(fault.Failed, "no alert recipients: neither alert.mail nor alert.command is set"),
		"set one in %s (see iwx.toml(5)), then run: iwx-node alert test", server.Paths.Config)
}

// alertSpec returns the settings for alerts. The manager takes them from iwx.toml, and a node from its profile.
func alertSpec(c *cli.Context, server *local.Server) (alert.Spec, error) {
	if server.IsManager() {
		return alert.Spec(server.Config.Alert), nil
	}
	saved, err := server.Store.Profile().Load(c)
	if err != nil {
		return alert.Spec{}, err
	}
	return alert.Of(saved.Desired.Document.Items), nil
}

// alertWays returns the configured ways to send alerts from this server: mail, a command, both or none.
func alertWays(c *cli.Context, server *local.Server) ([]alert.Channel, error) {
	spec, err := alertSpec(c, server)
	return spec.Channels(), err
}

// send sends the message in every way, also after a failure. It returns the first error, and prints later
// ones as warnings.
func send(c *cli.Context, ways []alert.Channel, m alert.Message) (failed error) {
	for _, way := range ways {
		err := way.Send(c, &m)
		switch {
		case err == nil && way.Name == "mail":
			c.Notef("passed the message for %s to sendmail", way.To)
		case err == nil:
			c.Notef("passed the message to the command %s", way.To)
		case failed == nil:
			failed = err
		default:
			c.Warnf("%s", fault.Message(err))
		}
	}
	return failed
}

type alertFailedVerb struct {
	Unit string `arg:"" help:"Unit name, without the suffix."`
}

// journalLimit limits the time for reading the journal.
const journalLimit = 10 * time.Second

// Run sends one alert that iwx-queued has failed, with the last lines of its journal, unless it recovers. Invalid
// settings may be the cause, so it falls back to the last valid ones in the state. If a standby has replaced this
// manager, it reports that instead.
func (v *alertFailedVerb) Run(c *cli.Context) error {
	if slices.Contains([]string{"iwx-backup", "iwx-snapshot", "iwx-verify"}, v.Unit) {
		return v.tellRoot(c)
	}
	server := local.At(c)
	if server.HasSystemd() && recovers(c, server, v.Unit+".service") {
		return nil
	}
	var err error
	if server.Store, err = state.OpenAt(c, server.Paths); err != nil {
		return v.reportUnusableState(c, server, err)
	}
	c.Cleanup(func() { server.Close() })
	if server.Identity, err = server.Store.Identity(c); err != nil {
		return v.reportUnusableState(c, server, err)
	}
	if server.Config, err = conf.Load(c, server.Paths.Config); err != nil {
		text, failed := server.Store.Settings(c)
		if failed == nil {
			server.Config, failed = conf.Parse("the recorded "+server.Paths.Config, []byte(text))
		}
		if failed != nil {
			return failed
		}
	}
	ways, err := alertWays(c, server)
	if err != nil || len(ways) == 0 {
		return err
	}
	if by, err := server.Store.Successor(c); err == nil && by != nil && !by.Switching() {
		if by.HandedOver { // an administrator has asked for it
			return nil
		}
		return reportReplaced(c, server, ways, by)
	}
	if atomicfile.Exists(server.DaemonAlerted) {
		return nil
	}
	log := lastLines(c, "--identifier="+v.Unit)
	return sendOnce(c, server.DaemonAlerted, ways, alert.Failed(server.Identity, v.Unit, log, c.Now()))
}

// lastLines returns the end of the journal entries that an argument of journalctl(1) selects, or "" if it cannot be read.
func lastLines(ctx context.Context, selection string) string {
	ctx, cancel := context.WithTimeout(ctx, journalLimit)
	defer cancel()
	output, _ := command.New(ctx, "journalctl", selection, "--lines=4", "--output=cat", "--no-pager").Output()
	return string(output)
}

// tellRoot mails root that the job of a timer has failed, as cron would, but at most once a day. It leaves that to the
// daemon if alerts are set up.
func (v *alertFailedVerb) tellRoot(c *cli.Context) error {
	server, err := local.Open(c)
	if err != nil {
		return err
	}
	configured := alert.Spec(server.Config.Alert)
	if !server.IsManager() || len(configured.Channels()) > 0 {
		return nil
	}
	marker := filepath.Join(server.Run, v.Unit+"-alerted-"+c.Now().Format(time.DateOnly))
	toRoot := alert.Spec{Mail: []string{"root"}}
	log := lastLines(c, "_SYSTEMD_UNIT="+v.Unit+".service")
	return sendOnce(c, marker, toRoot.Channels(), alert.JobFailed(server.Identity, v.Unit, log, c.Now()))
}

// reportUnusableState sends the alert of a server whose state is damaged or lost, which is why its daemon has failed. The
// names of the cluster and the server are in the state, so the host name stands in for both.
func (v *alertFailedVerb) reportUnusableState(c *cli.Context, server *local.Server, why error) error {
	if !errors.Is(why, state.ErrDamaged) && !errors.Is(why, state.ErrLost) {
		return why
	}
	config, err := conf.Load(c, server.Paths.Config)
	if err != nil {
		return errors.Join(why, err)
	}
	spec := alert.Spec(config.Alert)
	ways := spec.Channels()
	if len(ways) == 0 || atomicfile.Exists(server.DaemonAlerted) {
		return why
	}
	hostname, _ := os.Hostname() // The alert is still worth sending without it.
	unnamed := &cluster.Identity{ClusterName: hostname, Name: hostname}
	return sendOnce(c, server.DaemonAlerted, ways, alert.Failed(unnamed, v.Unit, fault.Message(why), c.Now()))
}

// recovers watches a unit that has just crashed, until it has failed for good or has run for long enough. It holds no
// state open meanwhile, because a takeover may replace that.
func recovers(c *cli.Context, server *local.Server, unit string) bool {
	config, err := conf.Load(c, server.Paths.Config)
	if err != nil {
		return false // The daemon does not start with these settings.
	}
	restart := config.Cluster.RestartTime
	var outage systemd.Outage
	for watched := wait.Stopwatch(); ; {
		snapshot, err := systemd.Look(c, unit)
		if err != nil {
			return c.Err() != nil
		}
		state := snapshot.Units[unit]
		outage.Observe(state, c.Now(), restart, false)
		switch {
		case snapshot.ShuttingDown, state.Stopped():
			return true
		case state.GaveUp(), outage.Failed:
			return false
		case outage.Since.IsZero() && watched() >= systemd.LoopMemory:
			return true
		}
		if wait.Sleep(c, max(restart/8, time.Second)) != nil {
			return true
		}
	}
}

// reportReplaced sends an alert that another server has replaced this manager. Every daemon fails then and
// calls it, so a marker in the run directory limits it to one alert per boot.
func reportReplaced(c *cli.Context, server *local.Server, ways []alert.Channel, successor *cluster.Successor) error {
	marker := filepath.Join(server.Run, fmt.Sprint("replaced-", successor.Epoch))
	return sendOnce(c, marker, ways, alert.Replaced(server.Identity, successor, c.Now()))
}

// sendOnce sends a message and creates a marker, unless that exists. If every way fails, the next call tries again.
func sendOnce(c *cli.Context, marker string, ways []alert.Channel, m alert.Message) error {
	if err := os.Mkdir(marker, 0o700); errors.Is(err, fs.ErrExist) {
		return nil
	}
	var failures []error
	for i := range ways {
		if err := send(c, ways[i:i+1], m); err != nil {
			failures = append(failures, err)
		}
	}
	if len(failures) == len(ways) {
		_ = os.Remove(marker) // If it stays, only the retry is lost.
	}
	return errors.Join(failures...)
}
