package sitetool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/site"
	"iwx/lib/site/crontab"
	"iwx/lib/site/job"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

type cronVerbs struct {
	List   cronListVerb   `cmd:"" journal:"no" help:"List cron jobs, with the time and server of their next run."`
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
	site   *site.Site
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
	names := map[string]string{lb.ManagerID: server.Identity.Name}
	for i := range members {
		names[members[i].ID] = members[i].Name
	}
	jobServer := names[job.ReadLease(server.JobServer).Server]

	var jobs []siteJob
	listed := map[uint32]bool{} // the sites of a user share its crontab
	for i := range rows {
		s := &rows[i]
		if s.Crontab == "" || s.Deleted || listed[s.UID] {
			continue
		}
		listed[s.UID] = true
		t, err := crontab.Parse("crontab of "+s.Domain, s.Crontab)
		if err != nil {
			return err
		}
		for _, j := range t.Jobs() {
			one := siteJob{Job: j, site: &s.Site}
			if active[s.UID] {
				one.next, one.server = j.Next(c.Now().Local()), jobServer
			}
			jobs = append(jobs, one)
		}
	}
	if len(jobs) > 0 && jobServer == "" && !server.WarnIfDown("no cron jobs will run") {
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
	}}.Write(c, v.Output, jobs)
}

type cronSetVerb struct {
	await.Flags
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
	File   string `arg:"" complete:"file" help:"Crontab file, or - for standard input."`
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
	for _, warning := range warnings {
		c.Warnf("%s", warning)
	}
	return setCrontab(c, server, v.Domain, string(text), "changed the crontab of", v.Flags)
}

type cronShowVerb struct {
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
}

// Run prints the crontab as it was given.
func (v *cronShowVerb) Run(c *cli.Context, server *local.Server) error {
	row, err := sites.Find(c, server, v.Domain)
	if err != nil {
		return err
	}
	if row.Crontab == "" {
		return fault.Hint(fault.New(fault.Failed, "site %s has no crontab", row.Domain), "iwx-site cron set %s FILE", row.Domain)
	}
	return c.PrintFile(row.Crontab)
}

type cronDeleteVerb struct {
	cli.Yes
	await.Flags
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
}

// Run deletes the crontab. Repeating it is no error.
func (v *cronDeleteVerb) Run(c *cli.Context, server *local.Server) error {
	return setCrontab(c, server, v.Domain, "", "deleted the crontab of", v.Flags)
}

// setCrontab replaces the crontab of the site called name with text; "" deletes it. done begins the message.
// It does not render the virtual host again, so a changed template is not applied.
func setCrontab(c *cli.Context, server *local.Server, name, text, done string, w await.Flags) error {
	editor, row, err := cascade.LockSite(c, server, name)
	if err != nil {
		return err
	}
	if row.Crontab == text {
		c.Notef("the crontab of %s is already up to date; nothing changed", row.Domain)
		return cascade.Unchanged(c, editor, w, row.Domain)
	}
	spec := row.Spec
	spec.Crontab = text
	ch := &sites.Change{}
	ch.Specs = []site.Spec{spec}
	return cascade.Apply(c, editor, ch, done+" "+row.Domain, w)
}
