package sitetool

import (
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/site"
	"iwx/lib/site/crontab"
	"iwx/lib/site/job"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

type cronVerbs struct {
	List   cronListVerb   `cmd:"" journal:"no" help:"List cron jobs, with their next run and last result."`
	Set    cronSetVerb    `cmd:"" help:"Replace a site's crontab."`
	Show   cronShowVerb   `cmd:"" journal:"no" help:"Print a site's crontab."`
	Delete cronDeleteVerb `cmd:"" help:"Delete a site's crontab."`
}

type cronListVerb struct {
	cli.Output
	Domain string `arg:"" optional:"" complete:"site" help:"The site's domain name."`
}

// siteJob is a job of a site.
type siteJob struct {
	crontab.Job
	site   crontab.Source
	last   job.Result
	next   time.Time // zero: never
	server string    // "": none
}

// Run lists the cron jobs of all sites, or of one, each with its next run and the server that runs it. It
// warns if no server runs jobs.
func (v *cronListVerb) Run(c *cli.Context, server *local.Server) error {
	rows, err := server.Store.Sites(c)
	if err != nil {
		return err
	}
	active := map[uint32]bool{}
	for i := range rows {
		active[rows[i].UID] = active[rows[i].UID] || !rows[i].Suspended && !rows[i].Deleted
	}
	if v.Domain != "" {
		one, err := sites.Find(c, server, v.Domain)
		if err != nil {
			return err
		}
		rows = append(rows[:0], *one)
	}
	members, err := server.Store.Members(c)
	if err != nil {
		return err
	}

	var jobs []siteJob
	lacksServer := false
	listed := map[string]bool{} // the sites of a user share a crontab
	for i := range rows {
		for _, s := range crontab.Of(&rows[i].Site) {
			if rows[i].Deleted || listed[s.ID()] {
				continue
			}
			listed[s.ID()] = true
			if s.IsHeld() {
				c.Warnf("the jobs of %s wait since the import; to start them: iwx-account start-jobs %s", s.Domain, s.User)
			}
			t, err := s.Parse()
			if err != nil {
				return err
			}
			jobServer := jobServerName(server, s.Site, members)
			lacksServer = lacksServer || jobServer == ""
			for _, j := range t.Jobs() {
				one := siteJob{Job: j, site: s}
				if f, err := weblog.OpenOwned(job.ResultFile(s.Log(server.Root), j.Name), s.UID); err == nil {
					one.last = job.ReadResult(f)
					f.Close()
				}
				if active[s.UID] && !(s.Own && s.Suspended) && !s.IsHeld() {
					one.next, one.server = j.Next(c.Now().Local()), jobServer
				}
				jobs = append(jobs, one)
			}
		}
	}
	if lacksServer && !server.WarnIfDown("no cron jobs will run") {
		c.Warnf("no server is currently running the cron jobs")
		c.Hint("wait two minutes, and check that cron(8) is running: iwx-node exec -- pgrep -l cron")
		c.Hint("if it is not installed: iwx-queue run --baseline -- " + host.FamilyOf("").Install(host.Cron))
	}
	return cli.Table[siteJob]{Singular: "job", Plural: "jobs", Empty: "no jobs yet: iwx-site cron set DOMAIN FILE", Columns: []cli.Column[siteJob]{
		{Name: "site", Value: func(j siteJob) any { return j.site.Domain }},
		{Name: "schedule", Value: func(j siteJob) any { return j.Schedule }},
		{Name: "next", Value: func(j siteJob) any { return cli.Date(j.next) }},
		{Name: "server", Value: func(j siteJob) any { return j.server }},
		{Name: "command", Value: func(j siteJob) any { return j.Command }, Truncate: true},
		{Name: "result", Value: func(j siteJob) any { return j.last.State }},
		{Name: "skipped", Value: func(j siteJob) any { return j.last.Skipped }},
		{Name: "crontab", Value: func(j siteJob) any { return map[bool]string{true: "own", false: "shared"}[j.site.Own] }},
		{Name: "last_run", Detail: true, Value: func(j siteJob) any { return cli.Date(j.last.Began) }},
		{Name: "last_skipped", Detail: true, Value: func(j siteJob) any { return cli.Date(j.last.LastSkipped) }},
		{Name: "output", Detail: true, Value: func(j siteJob) any { return j.last.Output }},
		{Name: "overlap", Detail: true, Value: func(j siteJob) any { return j.Overlap }},
	}}.Write(c, v.Output, jobs)
}

// crontabFlags select a crontab.
type crontabFlags struct {
	Own    bool   `help:"Use the site's own crontab instead of the one that its user's sites share."`
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
}

type cronSetVerb struct {
	await.Flags
	crontabFlags
	File string `arg:"" complete:"file" help:"Crontab file, or - for standard input."`
}

// Run gives the site the crontab. An invalid crontab changes nothing.
func (v *cronSetVerb) Run(c *cli.Context, server *local.Server) error {
	if _, err := sites.Find(c, server, v.Domain); err != nil { // first: the arguments may be swapped
		return err
	}
	text, name, err := c.ReadInput(v.File, crontab.MaxSize)
	if err != nil {
		return err
	}
	warnings, err := crontab.Check(c, name, string(text))
	if err != nil {
		return fault.Hint(err, "see crontab(5) and iwx-cron(7)")
	}
	server.WarnAll(warnings)
	return v.replace(c, server, string(text), "changed the crontab of", v.Flags)
}

type cronShowVerb struct {
	crontabFlags
}

// Run prints the crontab as it was given.
func (v *cronShowVerb) Run(c *cli.Context, server *local.Server) error {
	row, err := sites.Find(c, server, v.Domain)
	if err != nil {
		return err
	}
	if text := *(crontab.Source{Site: &row.Site, Own: v.Own}).Text(); text != "" {
		return c.PrintFile(text)
	}
	switch {
	case v.Own:
		return fault.Hint(fault.New(fault.Failed, "site %s has no crontab of its own", row.Domain), "iwx-site cron set --own %s FILE", row.Domain)
	case row.OwnCrontab != "":
		return fault.Hint(fault.New(fault.Failed, "site %s has no shared crontab", row.Domain), "iwx-site cron show --own %s", row.Domain)
	}
	return fault.Hint(fault.New(fault.Failed, "site %s has no crontab", row.Domain), "iwx-site cron set %s FILE", row.Domain)
}

type cronDeleteVerb struct {
	await.Flags
	crontabFlags
}

// Run deletes the crontab. Repeating it is no error.
func (v *cronDeleteVerb) Run(c *cli.Context, server *local.Server) error {
	return v.replace(c, server, "", "deleted the crontab of", v.Flags)
}

// replace replaces the crontab with text, and names the jobs that this removes; "" deletes it. done begins the message.
// It does not render the virtual host again, so a changed template is not applied.
func (v *crontabFlags) replace(c *cli.Context, server *local.Server, text, done string, w await.Flags) error {
	editor, row, err := cascade.LockSite(c, server, v.Domain)
	if err != nil {
		return err
	}
	defer editor.Unlock()
	spec := row.Spec
	source, other := crontab.Source{Site: &spec.Site, Own: v.Own}, crontab.Source{Site: &spec.Site, Own: !v.Own}
	if text == "" && *other.Text() != "" {
		c.Notef("note: the jobs in the site's other crontab remain: iwx-site cron list %s", row.Domain)
	}
	if *source.Text() == text {
		c.Notef("the crontab of %s is already up to date; nothing changed", row.Domain)
		return cascade.Unchanged(c, editor, w, row.Domain)
	}
	removed, others := jobLines(source), jobLines(other)
	*source.Text() = text
	if source.IsHeld() && text != "" {
		c.Notef("note: the jobs wait since the import; to start them: iwx-account start-jobs %s", row.User)
	}
	for _, line := range jobLines(source) {
		if i := slices.Index(removed, line); i >= 0 {
			removed = slices.Delete(removed, i, i+1)
		}
		if slices.Contains(others, line) {
			c.Warnf("this job is in both the site's own crontab and the shared one, so it runs twice: %s", line)
		}
	}
	ch := &sites.Change{}
	ch.Specs = []site.Spec{spec}
	seq, err := cascade.Commit(c, editor, ch, done+" "+row.Domain, w)
	if err != nil {
		return err
	}
	for _, line := range removed {
		c.Notef("removed job: %s", line)
	}
	if all, _ := sites.OfUser(c, server, &row.Site); len(all) > 1 && len(removed) > 0 && !v.Own {
		c.Hint("all sites of user " + row.User + " share this crontab; for one site alone, use --own")
	}
	return cascade.Await(c, editor, seq, w)
}

// jobLines returns the jobs of a crontab as text. An invalid crontab has none, so that it can still be replaced.
func jobLines(s crontab.Source) []string {
	t, err := s.Parse()
	if err != nil {
		return nil
	}
	return lists.Map(t.Jobs(), func(j crontab.Job) string { return j.Schedule + " " + j.Command })
}
