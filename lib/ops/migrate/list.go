package migrate

import (
	"fmt"
	"slices"
	"strings"

	"iwx/lib/archive/reconcile"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// list fills in the result from the plan.
func (r *run) list() {
	p := r.planned
	all, user := p.Sites, p.Sites[0]
	r.result.User, r.result.Refreshed = user.User, !p.IsNew()
	created := map[[2]string]bool{}
	for _, step := range p.Only(reconcile.Create) {
		created[[2]string{step.Kind, step.Name}] = true
	}
	add := func(action, kind, name string, details ...string) {
		if created[[2]string{kind, name}] {
			action = reconcile.Create
		}
		details = slices.DeleteFunc(details, func(text string) bool { return text == "" })
		r.result.Items.Add(action, kind, name, strings.Join(details, ", "))
	}
	when := func(is bool, text string) string { return map[bool]string{true: text}[is] }
	count := func(n int, one, many string) string { return when(n > 0, human.Count(n, one, many)) }

	add("refresh", "user", user.User, "files in "+user.Dir, when(user.HasShell(), "shell access"), count(len(user.Keys), "SSH key", "SSH keys"),
		when(user.Password != "", "SFTP password"), when(user.Crontab != "", "crontab"), when(user.Quota > 0, "quota "+human.Size(user.Quota)),
		when(user.Limits != site.Limits{}, "its own limits"), when(user.MailHourly != 0, "its own hourly mail limit"))
	for _, from := range r.Sites {
		s := all[slices.IndexFunc(all, func(s *site.Site) bool { return slices.Contains(s.Names(), from.Domain) })]
		r.result.Sites = append(r.result.Sites, s)
		add("keep", "site", s.Domain, s.RelativeRoot(), when(s.PHP != "", "PHP "+s.PHP), when(s.Certificate != "", "certificate"),
			when(s.OwnCrontab != "", "crontab"), when(s.Redirect != "", "redirects to "+s.Redirect), when(s.Suspended, "suspended"), when(s.Aliases != nil, "also "+strings.Join(s.Aliases, " ")))
		for _, program := range s.Programs {
			add("keep", reconcile.Program, program.Name+" of "+s.Domain, queue.Join(program.Command), when(program.Stopped, "stopped"))
		}
	}
	for _, d := range r.Databases {
		if slices.Contains(r.sparedDatabases, d.Name) {
			add("keep", "database", d.Name)
		} else {
			add("refresh", "database", d.Name)
		}
	}
	for _, u := range r.DatabaseUsers {
		add("refresh", "database user", u.Name, count(len(u.Grants), "database", "databases"))
	}
	for _, z := range r.change.Zones {
		records := 0
		for _, set := range z.Sets {
			records += len(set.Data)
		}
		add("create", "zone", z.Name, count(records, "record", "records"))
	}
	for _, d := range r.MailDomains {
		add("keep", "mail domain", d.Name, when(d.SendOnly, "send only"), when(d.Filtered, "behind a filter"),
			when(len(d.FilterFrom) > 0, "trusts "+strings.Join(d.FilterFrom, " ")))
	}
	for _, a := range r.Addresses {
		targets := when(a.Targets() != nil, fmt.Sprint("to ", strings.Join(a.Targets(), " ")))
		if a.IsAlias() {
			add("keep", "mail alias", a.Name, targets)
		} else {
			add("refresh", "mailbox", a.Name, when(a.Quota > 0, "quota "+human.Size(a.Quota)), when(a.Suspended, "suspended"), targets)
		}
	}
	if slices.ContainsFunc(r.result.Sites, (*site.Site).HasHeldJobs) && !r.DryRun {
		jobs := "cron jobs and workers"
		if len(user.HeldEvents) > 0 {
			jobs = "cron jobs, workers and database events"
		}
		r.result.Notes = append(r.result.Notes, "its "+jobs+" wait; once the old server no longer runs them: iwx-account start-jobs "+user.User)
	}
	r.listDifferences(created)
}

// listDifferences notes where the account will differ from the description.
func (r *run) listDifferences(created map[[2]string]bool) {
	source := "the archive"
	if r.op == reconcile.Clone {
		source = "the original"
	}
	r.Skipped = append(r.Skipped, r.planned.After.Skipped...)
	for _, step := range r.planned.Only(reconcile.Keep) {
		if created[[2]string{step.Kind, step.Name}] {
			r.Skip("%s refers to something that does not come with %s, so that is left out", step, source)
		} else if step.Fields != nil {
			r.Skip("%s differs in %s, and stays as it is here", step, source)
		}
	}
	if omitted := r.planned.Only(reconcile.Omit); omitted != nil {
		r.Skip("these would change an existing zone or lead to another account, so they are left out: %s", human.JoinAtMost(lists.Map(omitted, reconcile.Step.String), 20))
	}
}
