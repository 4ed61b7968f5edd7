package sitetool

import (
	"slices"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/ops/sites/sitecheck"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

type programVerbs struct {
	List   programListVerb   `cmd:"" journal:"no" help:"List web applications and workers."`
	Set    programSetVerb    `cmd:"" help:"Add or change a site's web application or worker."`
	Stop   programStopVerb   `cmd:"" help:"Stop a program, and keep its settings."`
	Start  programStartVerb  `cmd:"" help:"Start a stopped program."`
	Delete programDeleteVerb `cmd:"" help:"Stop a program and remove it from its site."`
}

type programArgs struct {
	await.Flags
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
	Name   string `arg:"" complete:"program" help:"The program's name."`
}

// edit changes the site's programs.
func (a *programArgs) edit(c *cli.Context, server *local.Server, done string, change func(*plan.Plan, *site.Site) error) error {
	return cascade.Edit(c, server, a.Domain, done+" program "+a.Name+" of", a.Flags, func(p *plan.Plan, s *site.Site) error {
		s.Programs = slices.Clone(s.Programs)
		if err := change(p, s); err != nil {
			return err
		}
		if why, hint := sitecheck.WorkersWait(server, &site.Spec{Site: *s}); why != "" {
			c.Warnf("%s; %s", why, hint)
		}
		return nil
	})
}

// awaitTrial waits until the servers have tried the program, if the flags ask to wait.
func (a *programArgs) awaitTrial(c *cli.Context, server *local.Server) error {
	if !a.Wanted() {
		return nil
	}
	row, err := sites.Find(c, server, a.Domain)
	if err != nil {
		return err
	}
	if application := row.WebApplication(); application == nil || application.Name != a.Name {
		return cascade.AwaitWorkers(c, server, &row.Site, a.Name, a.Timeout)
	}
	return cascade.AwaitApplication(c, server, &row.Site, a.Timeout)
}

// index returns the place of the named program in the site's list.
func (a *programArgs) index(s *site.Site) (int, error) {
	i := slices.IndexFunc(s.Programs, func(p site.Program) bool { return p.Name == a.Name })
	if i < 0 {
		return 0, fault.Hint(fault.New(fault.Failed, "site %s has no program %.50q", s.Domain, a.Name), "iwx-site program list %s", s.Domain)
	}
	return i, nil
}

func (a *programArgs) setStopped(s *site.Site, stopped bool) error {
	i, err := a.index(s)
	if err != nil {
		return err
	}
	s.Programs[i].Stopped = stopped
	s.HeldWorkers = lists.Filter(s.HeldWorkers, func(name string) bool { return name != a.Name }) // The administrator has decided.
	return nil
}

type programStopVerb struct{ programArgs }

// Run stops the program. It does not wait for its last job or request.
func (v *programStopVerb) Run(c *cli.Context, server *local.Server) error {
	return v.edit(c, server, "stopped", func(_ *plan.Plan, s *site.Site) error { return v.setStopped(s, true) })
}

type programStartVerb struct{ programArgs }

// Run starts the program. Repeating it is no error.
func (v *programStartVerb) Run(c *cli.Context, server *local.Server) error {
	err := v.edit(c, server, "enabled", func(_ *plan.Plan, s *site.Site) error { return v.setStopped(s, false) })
	if err != nil {
		return err
	}
	return v.awaitTrial(c, server)
}

type programDeleteVerb struct {
	programArgs
	Publish bool `help:"Delete a web application even if visitors can then download its files."`
}

// Run removes the program, and leaves its files alone.
func (v *programDeleteVerb) Run(c *cli.Context, server *local.Server) error {
	return v.edit(c, server, "deleted", func(p *plan.Plan, s *site.Site) error {
		i, err := v.index(s)
		if err != nil {
			return err
		}
		p.Change.Publish = v.Publish
		s.Programs = slices.Delete(s.Programs, i, i+1)
		return nil
	})
}
