package status

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/setup/feature"
	"iwx/lib/site/phpfpm"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Overview has a line for each part of the cluster: what it has, coloured by its worst condition, or how to set it up.
type Overview struct {
	Balancing, Sites, Certificates, Databases, Mail, Backups, Standby, Alerts human.Mark

	Note string // a step that remains after an upgrade; "" for none

	// Unused has the parts that people need no line for, by the lower-case names of their fields.
	Unused []string
	// Missing has what a cluster that does not host can still set up, for a single line in place of those.
	Missing []string
}

// overview collects an Overview.
type overview struct {
	ctx context.Context
	*local.Server
	*Status
	conditions []condition.Condition
	features   []string
	missing    []string // see lacks
}

// OverviewOf returns the overview of a manager's cluster, given its status. A part that cannot be read says so.
func OverviewOf(ctx context.Context, server *local.Server, status *Status) *Overview {
	o := &overview{ctx: ctx, Server: server, Status: status, conditions: status.All()}
	o.features, _ = feature.Enabled(ctx, server.Store) // they only choose the hints
	line := func(mark human.Mark, err error) human.Mark {
		if err != nil {
			return human.Mark{Text: "unknown: " + fault.Message(err), Level: human.Warn}
		}
		return mark
	}
	result := &Overview{Balancing: line(o.balancing())}
	result.Mail, result.Backups, result.Standby, result.Alerts = line(o.mail()), o.backups(), line(o.standby()), o.alerts()
	if n, _ := server.Store.CountPoolsWithout(ctx, phpfpm.CurrentMark); n > 0 { // the line of the sites shows an error
		result.Note = "an older version of iwx configured " + human.Count(n, "PHP site", "PHP sites") + "; once all servers are upgraded, run: iwx-site template apply default"
	}
	all, secure, databases, err := server.Store.CountSites(ctx)
	result.Sites, result.Certificates, result.Databases = line(o.sites(all), err), line(o.certificates(secure), err), line(o.databases(databases), err)
	result.Unused = o.unused()
	if !status.Uses.Hosts() { // A cluster that hosts should have the other parts too, so it keeps their lines.
		result.Unused = append(result.Unused, o.missing...)
		result.Missing = append(o.missing, "hosting")
	}
	return result
}

// unused returns the parts for hosting that the cluster does not use.
func (o *overview) unused() (parts []string) {
	if !o.Uses.Sites {
		parts = append(parts, "sites", "certificates")
	}
	if !o.Uses.Databases {
		parts = append(parts, "databases")
	}
	if !o.Uses.Mail {
		parts = append(parts, "mail")
	}
	if !o.Uses.Snapshots && !o.Uses.HasCustomerData() {
		parts = append(parts, "backups")
	}
	return parts
}

// lacks returns the line of a part that any cluster can use and this one does not, and records it as missing.
func (o *overview) lacks(part, next string) human.Mark {
	o.missing = append(o.missing, part)
	return o.notSetUp("", next)
}

// notSetUp returns the line of a part that is not in use. next is the command that starts it, unless a feature has yet
// to be enabled.
func (o *overview) notSetUp(needs, next string) human.Mark {
	if needs != "" && !slices.Contains(o.features, needs) {
		next = "iwx-cluster-setup enable " + needs
	}
	return human.Mark{Text: "not set up: " + next}
}

// judge returns text, followed by the worst condition of some kinds, or by "ok".
func (o *overview) judge(text string, kinds ...string) human.Mark {
	list := slices.DeleteFunc(slices.Clone(o.conditions), func(c condition.Condition) bool { return !slices.Contains(kinds, c.Kind) })
	return withWorst(text, list)
}

// isUnchecked reports whether the check of that name has failed, so that the lack of a condition proves nothing.
func (o *overview) isUnchecked(name string) bool { return slices.Contains(o.failedChecks, name) }

func unknown(text string) human.Mark { return human.Mark{Text: text + ": unknown", Level: human.Bad} }

func withWorst(text string, list []condition.Condition) human.Mark {
	problems := condition.NeedingAttention(list)
	if i := slices.IndexFunc(list, func(c condition.Condition) bool { return c.Temporary }); len(problems) == 0 && i >= 0 {
		problems = list[i : i+1]
	}
	if len(problems) == 0 {
		return human.Mark{Text: text + ": ok", Level: human.Good}
	}
	worst := problems[0]
	text += ": " + strings.TrimSpace(strings.TrimPrefix(worst.Kind+" "+worst.Item, condition.KindSiteCertificate)) + " " + worst.State
	if worst.Node != "" {
		text += " on " + worst.Node
	}
	if len(problems) > 1 {
		text += fmt.Sprintf(", and %d more", len(problems)-1)
	}
	return human.Mark{Text: text, Level: worst.Mark().Level}
}

func (o *overview) balancing() (human.Mark, error) {
	setup, err := o.Store.Balancing(o.ctx)
	switch {
	case err != nil:
		return human.Mark{}, err
	case len(setup.VIPs) == 0:
		return o.lacks("balancing", "iwx-lb vip add IP"), nil
	case len(setup.Policies) == 0:
		return o.lacks("balancing", "iwx-lb add web"), nil
	case setup.Stopped:
		return human.Mark{Text: "stopped: iwx-lb start", Level: human.Warn}, nil
	}
	vips := lists.Map(setup.Addrs(), netip.Addr.String)
	text := human.Count(len(setup.Policies), "service", "services") + " at " + human.JoinAtMost(vips, 2)
	if o.isUnchecked("balancer") && o.Pools == nil {
		return unknown(text), nil
	}
	return o.judge(text, condition.KindEngine, condition.KindPool, condition.KindClientAddress, condition.KindVirtualHost), nil
}

func (o *overview) sites(n int) human.Mark {
	if n == 0 {
		return o.notSetUp("web", "iwx-site add DOMAIN")
	}
	kinds := []string{condition.KindSites, condition.KindFiles, condition.KindReload, condition.KindWebServer,
		condition.KindSelfTest, condition.KindSiteErrors}
	return withWorst(human.Count(n, "site", "sites"), lists.Filter(o.conditions, func(c condition.Condition) bool {
		return slices.Contains(kinds, c.Kind) || condition.StoppedSiteService.Matches(c)
	}))
}

func (o *overview) certificates(n int) human.Mark {
	switch {
	case n > 0:
		return o.judge(human.Count(n, "site", "sites"), condition.KindSiteCertificate)
	case !o.Config.ACME.Terms:
		return o.notSetUp("", "iwx-cluster-setup config set acme.terms=true")
	}
	return o.notSetUp("", "iwx-site edit DOMAIN --tls auto")
}

func (o *overview) databases(n int) human.Mark {
	if o.Config.Database.Server == "" {
		return o.notSetUp("", "iwx-cluster-setup enable database")
	}
	text := human.Count(n, "database", "databases") + " on " + o.Config.Database.Server
	if n == 0 && o.Config.Database.Localhost { // Only the sites' databases are counted.
		text = "your own on " + o.Config.Database.Server
	}
	switch {
	case o.outage != nil:
		return human.Mark{Text: text + ": " + o.outage.Condition.Detail, Level: human.Bad}
	case o.isUnchecked("databases"):
		return unknown(text)
	}
	return o.judge(text, condition.KindDatabases)
}

func (o *overview) mail() (human.Mark, error) {
	domains, accounts, err := o.Store.CountMail(o.ctx)
	if domains == 0 {
		return o.notSetUp("mail", "iwx-mail domain add DOMAIN"), err
	}
	text := human.Count(accounts, "mailbox", "mailboxes") + " in " + human.Count(domains, "domain", "domains")
	if o.isUnchecked("mail") {
		return unknown(text), err
	}
	list := slices.DeleteFunc(slices.Clone(o.conditions), func(c condition.Condition) bool {
		return !strings.Contains(c.Kind, "mail") && c.Kind != condition.KindSmartHost && !condition.StoppedMailService.Matches(c) &&
			!(c.Kind == condition.KindProfile && strings.HasPrefix(c.Item, "mail "))
	})
	return withWorst(text, list), err
}

func (o *overview) backups() human.Mark {
	if o.Config.Backup.Repository == "" {
		return o.notSetUp("backups", "iwx-cluster-setup config set backup.repository=LOCATION")
	}
	if !o.Snapshot.IsZero() {
		return o.judge("last snapshot "+human.Ago(o.Snapshot, o.Now()), condition.KindSnapshot, condition.KindVerify, condition.KindBackup)
	}
	mark := o.judge("no snapshot yet", condition.KindSnapshot, condition.KindVerify, condition.KindBackup)
	if mark.Level == human.Good {
		mark = human.Mark{Text: "no snapshot yet: iwx-backup create", Level: human.Warn}
	}
	return mark
}

func (o *overview) standby() (human.Mark, error) {
	standby, err := o.Store.Standby(o.ctx)
	if err != nil {
		return human.Mark{}, err
	}
	i := slices.IndexFunc(o.Nodes, func(r nodestatus.Row) bool { return r.ID == standby.Node })
	if i < 0 {
		return o.lacks("standby", "iwx-node edit NAME --standby"), nil
	}
	row := &o.Nodes[i]
	if row.Status.Mirror == nil && len(condition.NeedingAttention(row.Conditions)) == 0 {
		return human.Mark{Text: row.Name + ": starting", Level: human.Warn}, nil
	}
	return withWorst(row.Name, row.Conditions), nil
}

func (o *overview) alerts() human.Mark {
	to := slices.Clone(o.Config.Alert.Mail)
	if o.Config.Alert.Command != "" {
		to = append(to, "a command")
	}
	if len(to) == 0 {
		return o.lacks("alerts", "iwx-cluster-setup config set alert.mail=ADDRESS")
	}
	return o.judge("to "+human.JoinAtMost(to, 2), condition.KindAlert)
}
