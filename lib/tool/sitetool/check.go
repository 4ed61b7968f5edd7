package sitetool

import (
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/drift"
	"iwx/lib/ops/sites/sitecheck"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// waitFlags limits how long verbs wait for servers that check their sites. With many sites, a check
// takes seconds.
type waitFlags struct {
	Within time.Duration `name:"timeout" default:"30s" placeholder:"TIME" help:"Maximum time to wait for the servers to respond."`
}

type checkVerb struct {
	cli.Output
	waitFlags
	Node []string `short:"n" sep:"none" placeholder:"NODES" complete:"server" help:"Check only these servers."`
	cli.Except
	Domain string `arg:"" optional:"" complete:"site" help:"Check only this site, given by domain or alias."`
}

// Run has every server compare its sites with those that it was given. The exit code is 3 when
// one has drifted, or does not answer. On a node, it checks only that node.
func (v *checkVerb) Run(c *cli.Context) error {
	server, err := local.Open(c)
	if err != nil {
		return err
	}
	if v.Node, err = server.SelectServers(c, v.Node, v.Exclude); err != nil {
		return err
	}
	ask := v.askNode
	if server.IsManager() {
		ask = v.askManager
	}
	domain, answers, err := ask(c, server)
	if err != nil {
		return err
	}
	verdict, conditions := sitecheck.Summarize(answers, domain, server.IsManager())
	if v.Human() {
		c.Printf("%s\n", verdict)
	}
	worst := condition.NeedingAttention(conditions)
	if len(worst) > 0 || !v.Human() {
		now := c.Now()
		table := cli.Table[condition.Condition]{Singular: "fault", Plural: "faults", Columns: []cli.Column[condition.Condition]{
			{Name: "node", Value: func(c condition.Condition) any { return c.Node }},
			{Name: "state", Value: func(c condition.Condition) any { return c.Mark() }},
			{Name: "domain", Value: func(c condition.Condition) any { return c.Item }, OmitIfEmpty: true},
			{Name: "fault", Value: func(c condition.Condition) any { return c.Detail }, Wrap: true},
			{Name: "conditions", Value: func(c condition.Condition) any { return cli.Conditions([]condition.Condition{c}, now) }, Detail: true},
		}}
		if err := table.Write(c, v.Output, worst); err != nil {
			return err
		}
	}
	for _, note := range conditions {
		if note.Advice && v.Human() {
			c.Notef("%s; %s", note.Detail, note.Hint)
		}
	}
	if domain != "" && server.IsManager() && v.Human() {
		noteIdleCache(c, server, domain)
	}
	return c.FinishStatus(v.Output, worst)
}

// askNode checks the sites of this node alone, and fails if --node names another server. It also returns the
// domain of the site in the arguments, "" if there is none.
func (v *checkVerb) askNode(c *cli.Context, server *local.Server) (domain string, answers []sitecheck.Answer, err error) {
	if v.Domain != "" {
		if domain, err = siteHere(c, server, v.Domain); err != nil {
			return "", nil, err
		}
	}
	identity := server.Identity
	if other := slices.IndexFunc(v.Node, func(name string) bool { return name != identity.Name }); other >= 0 {
		return "", nil, fault.Hint(fault.New(fault.Usage, "this server is node %s of cluster %s and has no information about %q", identity.Name, identity.ClusterName, v.Node[other]),
			"run this on the manager, at %s", server.ManagerPlace())
	}
	inspector := &drift.Inspector{Server: server, Now: c.Now, Wait: v.Within}
	report, warnings := inspector.Inspect(c)
	return domain, []sitecheck.Answer{{Server: identity.Name, Report: report, Warnings: warnings}}, nil
}

// siteHere returns the domain of the site that has this domain or alias on this node.
func siteHere(c *cli.Context, server *local.Server, text string) (string, error) {
	name, err := site.ParseDomain(text)
	if err != nil {
		return "", err
	}
	here, err := server.Store.SitesHere(c)
	if err != nil {
		return "", err
	}
	for i := range here {
		if slices.Contains(here[i].Names(), name) {
			return here[i].Domain, nil
		}
	}
	return "", fault.Hint(fault.New(fault.Failed, "node %s has no site %s", server.Identity.Name, name), "run this on the manager: iwx-site show %s", name)
}

// askManager runs on the manager, and has the servers of --node, or all servers, check their sites. It also
// returns the domain of the site in the arguments, "" if there is none.
func (v *checkVerb) askManager(c *cli.Context, server *local.Server) (domain string, answers []sitecheck.Answer, err error) {
	if v.Domain != "" {
		row, err := sites.Find(c, server, v.Domain)
		if err != nil {
			// If the argument is the name of a server, the user has probably forgotten --node.
			if _, noServer := sitecheck.Named(c, server, []string{v.Domain}); noServer == nil {
				err = fault.Hint(err, "iwx-site check --node %s", v.Domain)
			}
			return "", nil, err
		}
		domain = row.Domain
	}
	targets, err := sitecheck.Named(c, server, v.Node)
	if err != nil {
		return "", nil, err
	}
	answers, err = sitecheck.Ask(c, server, targets, v.Within)
	if err != nil || !targets.Manager {
		return domain, answers, err
	}
	return domain, answers, answers[0].AddSettings(c, server, domain)
}
