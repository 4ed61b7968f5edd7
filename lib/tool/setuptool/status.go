package setuptool

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/failover"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/status"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/tool/view"
)

type statusVerb struct {
	cli.Output
}

// statusPage is the content of the page.
type statusPage struct {
	*status.Status
	id   cluster.Identity      // empty if this server is not set up
	role string                // "manager", "node", "none", "unfinished", or "unknown" without a usable state
	all  []condition.Condition // of this server, and those of its nodes and pools that need attention

	managerName, managerPlace string // on a node; the name is "" if unknown

	overview func() *status.Overview // nil unless this is the manager
}

// Run prints the status of this server, with a summary first. The exit code is 3 if something needs
// attention, or if this server is not set up.
func (v *statusVerb) Run(c *cli.Context) error {
	server := local.At(c)
	r, err := inspectServer(c, server)
	if err != nil {
		return err
	}
	r.all = slices.Concat(r.Own, condition.NeedingAttention(r.All()[len(r.Own):]))
	if r.id.Role == cluster.RoleManager {
		r.overview = sync.OnceValue(func() *status.Overview { return status.OverviewOf(c, server, r.Status) })
	}
	table := reportTable(v.Output, c.Now())
	var summary []human.Mark
	if v.Human() {
		summary = r.summary(c.Now())
	}
	if r.overview != nil && v.Human() && v.Columns == nil {
		hidden := r.overview().Unused
		if c.IsTerminal(c.Stdout) { // fit the page on one screen
			hidden = slices.Concat(hidden, []string{"role", "cluster", "cluster_id", "port", "position", "head",
				"profile_desired", "profile_reached", "certificate_expires", "set_up", "last_snapshot"})
		}
		table.Columns = slices.DeleteFunc(table.Columns, func(c cli.Column[*statusPage]) bool { return slices.Contains(hidden, c.Name) })
	}
	if err := table.Show(c, v.Output, r, summary...); err != nil {
		return err
	}
	return c.FinishStatus(v.Output, r.all)
}

// inspectServer returns the status of this server. Without a usable state, that is its only condition.
func inspectServer(c *cli.Context, server *local.Server) (*statusPage, error) {
	unusable := func(role, kind, word string, why error) *statusPage {
		only := condition.Condition{Kind: kind, State: word, Severity: condition.Failed, Detail: fault.Message(why), Hint: fault.HintOf(why)}
		return &statusPage{Status: &status.Status{Own: []condition.Condition{only}}, role: role}
	}
	here, err := setup.Open(c, server)
	switch {
	case errors.Is(err, state.ErrDamaged):
		return unusable("unknown", condition.KindState, "damaged", err), nil
	case err != nil:
		return nil, err
	case here.Lost != nil:
		return unusable("unknown", condition.KindState, "missing", here.Lost), nil
	case here.Identity == nil && here.Begun:
		return unusable("unfinished", condition.KindSetup, "unfinished", here.CheckSetUp()), nil
	case here.Identity == nil:
		return unusable("none", condition.KindSetup, "none", here.CheckSetUp()), nil
	}
	page := &statusPage{id: *here.Identity, role: string(here.Identity.Role)}
	page.managerName, page.managerPlace = here.ManagerName(), here.ManagerPlace()
	page.Status, err = status.Inspect(c, server)
	return page, err
}

// summary returns the lines above the table: a verdict, then each problem, then advice.
func (r *statusPage) summary(now time.Time) []human.Mark {
	verdict := "node " + r.id.Name + " of cluster " + r.id.ClusterName
	if r.id.Role == cluster.RoleManager {
		verdict = "manager of cluster " + r.id.ClusterName
	}
	lines := condition.Problems(r.all, now)
	switch {
	case r.id.ClusterName == "":
		verdict, lines = r.Own[0].Detail, nil
	case lines == nil:
		verdict += ": all is well"
	default:
		verdict += ": needs attention"
	}
	if r.id.Role == cluster.RoleNode {
		const scope = "  note: this covers only this server; for the cluster, run it on the manager, at "
		lines = append(lines, human.Mark{Text: scope + r.managerPlace})
	}
	for _, c := range r.All() {
		if c.Advice && r.Concerns(c) {
			lines = append(lines, human.Mark{Text: "  note: " + c.Describe(now)})
		}
	}
	if r.overview != nil && r.overview().Note != "" {
		lines = append(lines, human.Mark{Text: "  note: " + r.overview().Note})
	}
	if r.overview != nil && r.overview().Missing != nil {
		missing := strings.Join(r.overview().Missing, ", ")
		lines = append(lines, human.Mark{Text: "  note: not set up: " + missing + "; see iwx-tutorial(7)"})
	}
	return append([]human.Mark{{Text: verdict}}, lines...)
}

// isManager reports whether this server acts as the manager now. One that has been replaced has that role until it rejoins.
func (r *statusPage) isManager() bool {
	inactive := []string{"replaced", "handing over", "address missing", string(failover.Waiting)}
	return r.id.Role == cluster.RoleManager && !slices.ContainsFunc(r.Own, func(c condition.Condition) bool {
		return c.Kind == condition.KindManager && slices.Contains(inactive, c.State)
	})
}

// reportTable returns the columns of the status page. Output for people leaves out the conditions and who the
// manager is, unless they are asked for: the summary has them.
func reportTable(o cli.Output, now time.Time) cli.Table[*statusPage] {
	number := func(r *statusPage, n uint64) any {
		if r.id.Role == "" {
			return nil
		}
		return cli.ID(n)
	}
	of := func(kind string) func(r *statusPage) any {
		return func(r *statusPage) any { return condition.StateOf(r.Own, kind) }
	}
	part := func(name string, line func(*status.Overview) human.Mark) cli.Column[*statusPage] {
		return cli.Column[*statusPage]{Name: name, Value: func(r *statusPage) any {
			if r.overview == nil {
				return nil
			}
			return line(r.overview())
		}}
	}
	table := cli.Table[*statusPage]{Singular: "server", Plural: "servers", Columns: []cli.Column[*statusPage]{
		{Name: "role", Value: func(r *statusPage) any { return r.role }},
		{Name: "name", Value: func(r *statusPage) any { return r.id.Name }},
		{Name: "cluster", Value: func(r *statusPage) any { return r.id.ClusterName }},
		{Name: "cluster_id", Value: func(r *statusPage) any { return r.id.ClusterID }},
		{Name: "quorum_ip", Head: "quorum ip", Value: func(r *statusPage) any { return view.Address(r.id.Manager.Addr()) }},
		{Name: "port", Value: func(r *statusPage) any { return view.UnlessZero(int(r.id.Manager.Port())) }},
		{Name: "address", Value: func(r *statusPage) any { return view.Address(r.id.Address) }},
		{Name: "daemon", Value: of(condition.KindDaemon)},
		{Name: "manager", Value: of(condition.KindManager)},
		{Name: "last_heard", Value: func(r *statusPage) any { return r.Heard }},
		{Name: "queue", Value: of(condition.KindQueue)},
		{Name: "position", Value: func(r *statusPage) any { return number(r, r.Position) }},
		{Name: "head", Value: func(r *statusPage) any { return number(r, r.Head) }},
		{Name: "nodes", Value: func(r *statusPage) any {
			if r.id.Role != cluster.RoleManager {
				return ""
			}
			return nodestatus.Verdict(r.Nodes)
		}},
		{Name: "last_backup", Head: "last backup", Value: func(r *statusPage) any { return r.Backup }},
		{Name: "storage", Value: func(r *statusPage) any {
			// The exports of a manager if they work, else the state of the storage.
			state := condition.StateOf(r.Own, condition.KindStorage)
			if mark, is := state.(human.Mark); r.Exports != nil && (!is || mark.Level == human.Good) {
				return r.Exports
			}
			return state
		}},
		{Name: "profile", Value: of(condition.KindProfile)},
		{Name: "profile_desired", Value: func(r *statusPage) any { return r.Profile.Desired }},
		{Name: "profile_reached", Value: func(r *statusPage) any { return r.Profile.LastApplied }},
		{Name: "certificate_expires", Value: func(r *statusPage) any { return cli.Date(r.Expires) }},
		{Name: "set_up", Value: func(r *statusPage) any { return cli.Date(r.id.SetupAt) }},
		{Name: "conditions", Value: func(r *statusPage) any { return cli.Conditions(r.all, now) }},
		{Name: "last_snapshot", Head: "last snapshot", Value: func(r *statusPage) any { return r.Snapshot }},
		part("balancing", func(o *status.Overview) human.Mark { return o.Balancing }),
		part("sites", func(o *status.Overview) human.Mark { return o.Sites }),
		part("certificates", func(o *status.Overview) human.Mark { return o.Certificates }),
		part("databases", func(o *status.Overview) human.Mark { return o.Databases }),
		part("mail", func(o *status.Overview) human.Mark { return o.Mail }),
		part("backups", func(o *status.Overview) human.Mark { return o.Backups }),
		part("standby", func(o *status.Overview) human.Mark { return o.Standby }),
		part("alerts", func(o *status.Overview) human.Mark { return o.Alerts }),
		{Name: "manager_name", Value: func(r *statusPage) any {
			if r.isManager() {
				return r.id.Name
			}
			return r.managerName
		}},
		{Name: "is_manager", Value: func(r *statusPage) any { return r.isManager() }},
	}}
	if o.Human() && o.Columns == nil {
		table.Columns = slices.DeleteFunc(table.Columns, func(c cli.Column[*statusPage]) bool {
			return c.Name == "conditions" || c.Name == "manager_name" || c.Name == "is_manager"
		})
	}
	return table
}
