package sitetool

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"sync"
	"time"

	"iwx/lib/cli"
	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/nodestatus/logs"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/lifecycle"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/ops/sites/render"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/unit"
	"iwx/lib/state"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/tool/view"
)

type listVerb struct {
	cli.Output
	diskFlag
}

// Run lists the sites.
func (v *listVerb) Run(c *cli.Context, server *local.Server) error {
	if err := v.measure(c, server, func(*site.Site) bool { return true }); err != nil {
		return err
	}
	sites, err := server.Store.Sites(c)
	if err != nil {
		return err
	}
	table := siteTable(server)
	table.Columns = slices.Concat(table.Columns, diskColumns(server, v.Output), cacheColumns())
	return table.Write(c, v.Output, sites)
}

// siteTable returns the table of iwx-site list and show, with a row for each site.
func siteTable(server *local.Server) cli.Table[state.SiteRow] {
	mark := func(s state.SiteRow) human.Mark {
		switch {
		case s.Deleted:
			return human.Mark{Text: "deleting", Level: human.Warn}
		case s.Suspended:
			return human.Mark{Text: "suspended", Level: human.Warn}
		}
		return human.Mark{Text: "active", Level: human.Good}
	}
	used := func(s state.SiteRow) any {
		if server.Config.Storage.Server != "" { // asking an external storage could block
			return nil
		}
		space, err := account.Homes{Root: server.Root}.Space(&s.Site)
		if err != nil { // the file system has no quotas
			return nil
		}
		return cli.Bytes(space.Used)
	}
	htaccess := func(s state.SiteRow) any { // an earlier template may allow more than the setting says
		if render.IsOpen(s.VHost) {
			return site.FullHtaccess
		}
		return cmp.Or(s.Htaccess, site.LimitedHtaccess)
	}
	return cli.Table[state.SiteRow]{Singular: "site", Plural: "sites", Empty: "no sites yet: iwx-site add example.org", Columns: []cli.Column[state.SiteRow]{
		{Name: "domain", Value: func(s state.SiteRow) any { return s.Domain }},
		{Name: "user", Value: func(s state.SiteRow) any { return s.User }},
		{Name: "uid", Head: "UID", Value: func(s state.SiteRow) any { return s.UID }},
		{Name: "state", Value: func(s state.SiteRow) any { return mark(s) }},
		{Name: "tls", Head: "TLS", Value: func(s state.SiteRow) any { return s.Certificate != "" }},
		{Name: "aliases", Value: func(s state.SiteRow) any { return s.Aliases }, OmitIfEmpty: true, Truncate: true},
		{Name: "template", Value: func(s state.SiteRow) any { return s.Template }, Detail: true},
		{Name: "htaccess", Value: htaccess, Detail: true},
		{Name: "php", Head: "PHP", Value: func(s state.SiteRow) any { return s.PHP }, OmitIfEmpty: true},
		{Name: "php_set", Head: "PHP set", Value: func(s state.SiteRow) any { return s.PHPSettings }, Detail: true},
		{Name: "index", Value: func(s state.SiteRow) any { return s.Index }, Detail: true},
		{Name: "missing", Value: func(s state.SiteRow) any { return map[bool]string{true: "404"}[s.NotFound] }, Detail: true},
		{Name: "closed", Value: func(s state.SiteRow) any { return s.Closed }, Detail: true},
		{Name: "used", Value: used, OmitIfEmpty: true},
		{Name: "quota", Value: func(s state.SiteRow) any { return view.UnlessZero(cli.Bytes(s.Quota)) }, OmitIfEmpty: true},
		{Name: "mail_hourly", Value: func(s state.SiteRow) any { return max(0, cmp.Or(s.MailHourly, server.Config.Mail.SiteHourly)) }, Detail: true},
		{Name: "database", Value: func(s state.SiteRow) any { return s.Database }, Detail: true},
		{Name: "home", Value: func(s state.SiteRow) any { return s.Home }, Detail: true},
		{Name: "root", Value: func(s state.SiteRow) any { return s.Root }, Detail: true},
		{Name: "shell", Value: func(s state.SiteRow) any { return s.Shell }, Detail: true},
		{Name: "certificate", Value: func(s state.SiteRow) any { return s.Certificate }, Detail: true},
		{Name: "created_at", Value: func(s state.SiteRow) any { return cli.Date(s.CreatedAt) }, Detail: true},
		{Name: "created_by", Value: func(s state.SiteRow) any { return s.CreatedBy }, Detail: true},
		{Name: "entry", Value: func(s state.SiteRow) any { return cli.ID(s.Seq) }, Detail: true},
		{Name: "docroot", Value: func(s state.SiteRow) any { return s.Docroot }, Detail: true},
		{Name: "redirect", Value: func(s state.SiteRow) any { return s.Redirect }, Detail: true},
		{Name: "proxy", Value: func(s state.SiteRow) any { return s.Proxy }, Detail: true},
		{Name: "memory", Value: func(s state.SiteRow) any { return view.UnlessZero(cli.Bytes(s.InForce.Memory)) }, Detail: true},
		{Name: "cpu", Head: "CPU%", Value: func(s state.SiteRow) any { return view.UnlessZero(s.InForce.CPU) }, Detail: true},
		{Name: "tasks", Value: func(s state.SiteRow) any { return view.UnlessZero(s.InForce.Tasks) }, Detail: true},
		{Name: "database_connections", Value: func(s state.SiteRow) any { return view.UnlessZero(s.InForce.Connections) }, Detail: true},
		{Name: "localhost", Value: func(s state.SiteRow) any { return s.Localhost }, Detail: true},
		{Name: "sftp_password", Head: "SFTP password", Value: func(s state.SiteRow) any { return s.Password != "" }, Detail: true},
	}}
}

type showVerb struct {
	cli.Output
	diskFlag
	Domain string `arg:"" complete:"site" help:"The site's domain name or one of its aliases."`
}

// Run shows a site, and the state of its last entry of the queue on each node.
func (v *showVerb) Run(c *cli.Context, server *local.Server) error {
	row, err := sites.Find(c, server, v.Domain)
	if err != nil {
		return err
	}
	if err := v.measure(c, server, func(s *site.Site) bool { return s.Domain == row.Domain }); err != nil {
		return err
	}
	nodes, _, err := nodestatus.Nodes(c, server)
	if err != nil {
		return err
	}
	var list nodeStates
	for i := range nodes {
		n := &nodes[i]
		progress := nodeState{Node: n.Name, State: "waiting"}
		switch blocked := n.Status.Blocked; {
		case n.Settled(row.Seq):
			progress.State, progress.level = "done", human.Good
		case blocked != nil && blocked.Seq <= row.Seq && blocked.Attempts > 0:
			progress.State, progress.level = "halted", human.Bad
			progress.Error = fmt.Sprintf("entry %d: %s", blocked.Seq, blocked.Error)
		case n.Status.Running == row.Seq:
			progress.State = "running"
		}
		list = append(list, progress)
	}

	// For people, the nodes are a table of their own.
	table := siteTable(server)
	table.Columns = slices.Concat(table.Columns, diskColumns(server, v.Output), ownershipColumns(c, server, &row.Site), cacheColumns())
	running := sync.OnceValue(func() []string { // The status reports servers that do not answer.
		names, _, _ := logs.AskAll(c, server, unit.RunningService, row.Domain, time.Second, func(string) string { return "" })
		return slices.DeleteFunc(names, func(name string) bool { return name == "" })
	})
	table.Columns = append(table.Columns, cli.Column[state.SiteRow]{Name: "running_on", Value: func(state.SiteRow) any { return running() }},
		cli.Column[state.SiteRow]{Name: "programs", OmitIfEmpty: true, Value: func(s state.SiteRow) any {
			return lists.Map(s.Programs, func(p site.Program) string { return p.Name })
		}})
	if !v.Human() || v.Columns != nil {
		afterEntry := slices.IndexFunc(table.Columns, func(c cli.Column[state.SiteRow]) bool { return c.Name == "entry" }) + 1 // its released position
		table.Columns = slices.Insert(table.Columns, afterEntry, cli.Column[state.SiteRow]{Name: "nodes", Value: func(state.SiteRow) any { return list }})
	}
	if err := table.Show(c, v.Output, *row); err != nil || len(list) == 0 || !v.Human() || v.Columns != nil {
		return err
	}
	c.Printf("\n")
	return cli.Table[nodeState]{Singular: "node", Plural: "nodes", Columns: []cli.Column[nodeState]{
		{Name: "node", Value: func(progress nodeState) any { return progress.Node }},
		{Name: "state", Value: func(progress nodeState) any { return human.Mark{Text: progress.State, Level: progress.level} }},
		{Name: "error", Value: func(progress nodeState) any { return progress.Error }, OmitIfEmpty: true, Wrap: true},
	}}.Write(c, cli.Output{}, list)
}

func cacheColumns() []cli.Column[state.SiteRow] {
	ifOwn := func(value func(state.SiteRow) any) func(state.SiteRow) any {
		return func(s state.SiteRow) any {
			if !s.HasOwnApache() {
				return nil
			}
			return value(s)
		}
	}
	return []cli.Column[state.SiteRow]{
		{Name: "cache", Value: func(s state.SiteRow) any { return view.UnlessZero(time.Duration(s.Cache) * time.Second) }, Detail: true},
		{Name: "cache_ignore", Value: func(s state.SiteRow) any { return s.CacheIgnore }, Detail: true, OmitIfEmpty: true},
		{Name: "cache_keep", Value: func(s state.SiteRow) any { return s.CacheKeep }, Detail: true, OmitIfEmpty: true},
		{Name: "login_limit", Value: ifOwn(func(s state.SiteRow) any { return view.UnlessZero(int64(max(0, s.LoginLimit))) }), Detail: true},
		{Name: "shield", Value: ifOwn(func(s state.SiteRow) any { return s.Shield }), Detail: true},
		{Name: "query_timeout", Value: func(s state.SiteRow) any {
			return map[bool]any{true: s.QueryLimit(0)}[s.QueryTimeout != 0]
		}, Detail: true, OmitIfEmpty: true},
		{Name: "spread", Value: func(s state.SiteRow) any { return map[bool]any{true: true}[s.Spread] }, Detail: true, OmitIfEmpty: true},
	}
}

// ownershipColumns returns the columns that say what belongs to a site. They read its files only if they are printed.
func ownershipColumns(c *cli.Context, server *local.Server, s *site.Site) []cli.Column[state.SiteRow] {
	owners := sync.OnceValue(func() *ownership.Map { return lifecycle.OwnersOrNone(c, server, s) })
	return []cli.Column[state.SiteRow]{
		{Name: "app_dirs", Value: func(state.SiteRow) any {
			return lists.Map(owners().Paths(s, ownership.Own), func(dir string) string { return path.Join(s.Dir, dir) })
		}},
		{Name: "app_databases", Value: func(state.SiteRow) any { return database.Names(owners().Databases(s, ownership.Own)) }},
		{Name: "shared", Value: func(state.SiteRow) any { return owners().List(s, ownership.Shared) }},
		{Name: "unassigned", Value: func(state.SiteRow) any { return owners().List(s, ownership.Unassigned) }},
	}
}

// nodeState is the state of an entry of the queue on a node.
type nodeState struct {
	Node  string `json:"node"`
	State string `json:"state"`
	Error string `json:"error"`
	level human.Level
}

// nodeStates lists the nodes, in one column.
type nodeStates []nodeState

// String returns "web1:done,web2:halted".
func (l nodeStates) String() string {
	return lists.Join(l, ",", func(p nodeState) string { return p.Node + ":" + p.State })
}
