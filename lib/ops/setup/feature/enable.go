package feature

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge/firewall"
	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/balancer/client"
	"iwx/lib/ops/setup/installer"
	"iwx/lib/queue"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/suite"
)

// Enabling is the work of enabling features in a cluster.
type Enabling struct {
	Needs            // of the requested features
	Enabled []string // these and the features that were enabled before
	isNew   bool     // the baseline lacks a feature or a program

	ctx       context.Context
	server    *local.Server
	installer *Installer
	settings  [][2]string // keys and values to add to iwx.toml
	caches    []string    // the coming value of database.localhost_caches
	nodes     []cluster.Node
}

// Prepare checks that the named features can be enabled on this manager. It changes nothing.
func Prepare(ctx context.Context, s *local.Server, names []string) (*Enabling, error) {
	if slices.Contains(names, "localhost") {
		if err := checkLocalhost(s); err != nil {
			return nil, err
		}
		names = append(slices.Clone(names), "database")
	}
	requested, err := choose("feature", Names(), names)
	if err != nil {
		return nil, err
	}
	if slices.Contains(requested, "web") && webServer(s) == "none" {
		return nil, fault.Hint(fault.New(fault.Failed, "cannot enable web: site.web_server is none"), "iwx-cluster-setup config unset site.web_server")
	}
	before, err := Enabled(ctx, s.Store)
	if err != nil {
		return nil, err
	}
	all := slices.DeleteFunc(Names(), func(name string) bool { return !slices.Contains(requested, name) && !slices.Contains(before, name) })
	e := &Enabling{Enabled: all, ctx: ctx, server: s, installer: NewInstaller(ctx, s, s.Paths)}
	e.installer.closeDatabasePort = e.closeDatabasePort
	coming := s
	if slices.Contains(requested, "localhost") {
		coming = withCaches(s)
		e.caches = coming.Config.Database.LocalhostCaches
	}
	if e.Needs, err = NeedsOf(ctx, coming, requested); err != nil {
		return nil, err
	}
	queued, err := inBaseline(ctx, s.Store)
	if err != nil {
		return nil, err
	}
	e.isNew = len(all) > len(before) || slices.ContainsFunc(e.For(true), func(p string) bool { return !slices.Contains(queued, p) })
	if both := slices.Concat(queued, e.All); slices.Contains(both, "apache") && slices.Contains(both, "nginx") {
		return nil, fault.Hint(fault.New(fault.Failed, "web is already enabled with another web server, and later nodes would install both"),
			"cancel the entries that run iwx-cluster-setup install (iwx-queue list --all; iwx-queue cancel ENTRY), then enable all features again")
	}
	if e.nodes, err = s.Store.Statuses(ctx); err != nil {
		return nil, err
	}
	for i := range e.nodes {
		// An older node may not know a program, or the verb, and would halt at the entry.
		if n := &e.nodes[i]; n.Status.Version != "" && n.Status.Version != suite.Version {
			return nil, fault.Hint(fault.New(fault.Failed, "node %s has iwx %s, but the manager has %s", n.Name, n.Status.Version, suite.Version),
				"finish the upgrade first; see iwx-upgrade(7)")
		}
	}

	file, err := local.ReadSettings(ctx, s.Paths)
	if err != nil {
		return nil, err
	}
	web := slices.Contains(requested, "web")
	if web && !file.Has("site.htaccess") {
		e.settings = append(e.settings, [2]string{"site.htaccess", "own"})
	}
	if web && s.Config.Site.WebServer == "" && webServer(s) == "nginx" { // Apache's program will be installed too
		e.settings = append(e.settings, [2]string{"site.web_server", "nginx"})
	}
	if slices.Contains(requested, "database") && s.Config.Database.Server == "" {
		e.settings = append(e.settings, [2]string{"database.server", s.Identity.Manager.Addr().String()})
	}
	if slices.Contains(requested, "firewall") && !s.Config.Cluster.Firewall {
		e.settings = append(e.settings, [2]string{"cluster.firewall", "true"})
	}
	return e, nil
}

// Plan returns what Run would do, one imperative sentence each.
func (e *Enabling) Plan() ([]string, error) {
	lines, err := e.installer.Plan(e.For(true))
	if err != nil {
		return nil, err
	}
	for _, s := range e.settings {
		lines = append(lines, fmt.Sprintf("set %s = %q", s[0], s[1]))
	}
	if slices.Contains(e.Features, "localhost") {
		more, err := e.planLocalhost()
		if err != nil {
			return nil, err
		}
		lines = append(lines, more...)
	}
	who := "nodes that join later"
	if len(e.nodes) > 0 {
		who = human.JoinAtMost(lists.Map(e.nodes, func(n cluster.Node) string { return n.Name }), 5) + " and " + who
	}
	return append(lines,
		fmt.Sprintf("set up what is missing on %s: %s", who, strings.Join(e.All, " ")),
		"set up what is missing on the standby, now or later: "+strings.Join(e.Manager, " ")), nil
}

// Run sets up the manager, then the nodes, and waits for those that can be reached. Nothing is queued unless it works
// on the manager. Repeating it completes an interrupted or failed run. limit is for the wait; 0 is none.
func (e *Enabling) Run(limit time.Duration) (err error) {
	ctx, s := e.ctx, e.server
	if err := e.installer.Run(e.For(true)); err != nil {
		return err
	}
	if slices.Contains(e.Features, "database") && s.Config.Database.Server == "" && !s.Sandboxed() {
		conn, err := net.DialTimeout("tcp", net.JoinHostPort(s.Identity.Manager.Addr().String(), "3306"), time.Minute)
		if err != nil {
			return fault.Hint(fmt.Errorf("sites could not reach MariaDB at the quorum IP: %w", err),
				"remove your own bind-address or port, or say where it listens: iwx-cluster-setup config set database.server=ADDRESS:PORT")
		}
		conn.Close()
	}
	s.Config, _, err = s.ChangeSettings(ctx, func(f *conf.File) error {
		for _, setting := range e.settings {
			if err := f.Set(setting[0], setting[1]); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	if slices.Contains(e.Features, "database") && !s.Sandboxed() {
		if err := database.Ping(ctx, s); err != nil {
			return err
		}
	}
	forwards := slices.Contains(e.Features, "localhost")
	if forwards {
		if err := e.copyAccounts(); err != nil {
			return err
		}
	}

	seq, targets, err := e.queue()
	if err != nil {
		return err
	}
	if len(e.nodes) > 0 && !s.QueueDaemon().Runs() {
		return fault.Hint(fault.New(fault.Busy, "the nodes cannot receive entry %d: iwx-queued is not running here", seq), "%s", s.QueueDaemon().Hint())
	}
	unfinished := await.Reachable(ctx, s, seq, targets, limit)
	if forwards { // A node that is down must not hold up the others.
		if err := e.forwardLocalhost(); err != nil {
			return err
		}
	}
	if unfinished != nil {
		return fault.Hint(unfinished, "to finish, run this command again")
	}
	if forwards {
		if err := awaitLocalhost(ctx, s); err != nil {
			return err
		}
	}
	if slices.Contains(e.Features, "firewall") && !s.Sandboxed() {
		return (&client.Balancing{Server: s}).AwaitItems(ctx, 2*time.Minute, firewall.Kind)
	}
	return nil
}

// queue queues the entry for the nodes, and has those retry that are halted at an earlier one. The baseline only gets
// an entry that adds something.
func (e *Enabling) queue() (seq uint64, targets queue.Targets, err error) {
	ctx, s := e.ctx, e.server
	command := installer.Command(s, append([]string{"--standby-too=" + strings.Join(e.Manager, ",")}, e.All...))
	command.Env = []string{featuresVariable + strings.Join(e.Enabled, " ")}
	targets = queue.Targets{Scope: queue.ScopeBaseline}
	if !e.isNew {
		if targets = queue.Members(); len(e.nodes) == 0 {
			return 0, targets, nil
		}
	}
	if seq, err = installer.Append(ctx, s, command, targets); err != nil {
		return 0, targets, err
	}
	return seq, targets, Retry(ctx, s)
}

// Retry has the nodes that failed to install something try again now.
func Retry(ctx context.Context, s *local.Server) error {
	nodes, err := s.Store.Statuses(ctx)
	if err != nil {
		return err
	}
	orders := map[string]uint64{}
	for i := range nodes {
		blocked := nodes[i].Status.Blocked
		if blocked == nil || blocked.Attempts == 0 || blocked.Hung != nil {
			continue
		}
		record, err := s.Store.Record(ctx, blocked.Seq)
		if err != nil {
			return err
		}
		if command, err := queue.DecodeCommand(record.Body); err == nil && installer.IsCommand(command) {
			orders[nodes[i].ID] = blocked.Seq
		}
	}
	if len(orders) == 0 {
		return nil
	}
	defer s.Poke()
	return s.Store.Retry(ctx, orders, s.Now())
}

// QueueForStandby queues what the enabled features need on a node that becomes the standby. It returns the entry's
// number, or 0 if no feature is enabled.
func QueueForStandby(ctx context.Context, s *local.Server, node string) (seq uint64, err error) {
	needs, err := EnabledNeeds(ctx, s)
	if err != nil || needs.Features == nil {
		return 0, err
	}
	return installer.QueueFor(ctx, s, node, needs.For(true))
}
