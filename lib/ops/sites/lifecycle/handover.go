package lifecycle

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/site/crontab"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

// A Handover is the plan for domains that pass to another account.
type Handover struct {
	Steps plan.Steps
	Moved []state.Holding // with their previous owners

	before, after state.Owners
	revoked       map[string][]string // the addresses as which a mailbox may no longer send, by mailbox
	cut           map[string][]string // the targets that no longer get the mail of an address, by address
}

// PlanHandover plans the change from one set of owners to another.
func PlanHandover(ctx context.Context, server *local.Server, before, after state.Owners) (*Handover, error) {
	holdings, err := server.Store.Holdings(ctx)
	if err != nil {
		return nil, err
	}
	directory, err := server.Store.MailAsEntered(ctx)
	if err != nil {
		return nil, err
	}
	change := state.SiteChange{Assigned: map[string]string{}}
	for name, owner := range after {
		if owner.User != before[name].User {
			change.Assigned[name] = owner.User
		}
	}
	rehearsal, err := server.Store.RehearseSites(ctx, change)
	if err != nil {
		return nil, err
	}
	h := newHandover(before, after, holdings, directory.Addresses)
	h.Steps = append(h.Steps, grantSteps(rehearsal.EndedGrants)...)
	if err := h.planPostfixGrants(ctx, server.Root); err != nil {
		return nil, err
	}
	return h, nil
}

// planPostfixGrants names the grants in main.cf that let an account send as a domain that it gives up. That table is the
// administrator's, so iwx does not change it.
func (h *Handover) planPostfixGrants(ctx context.Context, root string) error {
	lost := map[string][]string{}
	for _, held := range h.Moved {
		if h.changesHands(held.Domain) {
			user := h.before.Of(held.Domain).User
			lost[user] = lists.AppendNew(lost[user], held.Domain)
		}
	}
	for _, user := range slices.Sorted(maps.Keys(lost)) {
		granted, err := mailserver.GrantedInPostfix(ctx, root, user)
		if err != nil {
			return err
		}
		for _, domain := range lost[user] {
			if slices.Contains(granted, domain) || slices.Contains(granted, "*") {
				h.Steps.Warn("keep", "grant", domain,
					"still lets account %s send as it; remove that from local_login_sender_maps in main.cf on all servers", user)
			}
		}
	}
	return nil
}

func newHandover(before, after state.Owners, holdings []state.Holding, addresses []mail.Address) *Handover {
	h := &Handover{before: before, after: after, revoked: map[string][]string{}, cut: map[string][]string{}}
	for _, held := range holdings {
		from, to := before.Of(held.Domain).User, after.Of(held.Domain).User
		if from == to {
			continue
		}
		h.Moved = append(h.Moved, held)
		if from == "" {
			h.Steps.Add("move", held.Part.Name, held.Domain, "to account "+to)
		} else {
			h.Steps.Add("move", held.Part.Name, held.Domain, "from account "+from+" to account "+to)
		}
	}
	for i := range addresses {
		h.planSendAs(&addresses[i])
	}
	h.findCutTargets(addresses)
	for i := range addresses {
		h.planForwards(&addresses[i])
	}
	return h
}

// changesHands reports whether an account loses a domain.
func (h *Handover) changesHands(domain string) bool {
	from := h.before.Of(domain).User
	return from != "" && from != h.after.Of(domain).User
}

// separates reports whether one of two addresses changes hands, and they have different owners afterwards.
func (h *Handover) separates(one, other string) bool {
	a, b := mail.Domain(one), mail.Domain(other)
	return (h.changesHands(a) || h.changesHands(b)) && h.after.Of(a).User != h.after.Of(b).User
}

func (h *Handover) hadSameOwner(one, other string) bool {
	return h.before.Of(mail.Domain(one)).User == h.before.Of(mail.Domain(other)).User
}

// planSendAs revokes the permissions that were given within one account, and would now reach into another. Those that
// were given across accounts in the first place are only named.
func (h *Handover) planSendAs(a *mail.Address) {
	for _, sender := range a.SendAs {
		switch {
		case !h.separates(a.Name, sender):
		case h.hadSameOwner(a.Name, sender):
			h.revoked[a.Name] = append(h.revoked[a.Name], sender)
			h.Steps.Warn("revoke", "mailbox", a.Name, "may no longer send as %s", sender)
		default:
			h.Steps.Warn("keep", "mailbox", a.Name, "may still send as %s", sender)
		}
	}
}

// findCutTargets finds the forwards that were made within one account, and would now pass one customer's mail to another.
// An alias that loses all its targets is deleted, so the forwards to it end too.
func (h *Handover) findCutTargets(addresses []mail.Address) {
	deleted := map[string]bool{}
	for {
		before := len(deleted)
		for _, a := range addresses {
			cut := lists.Filter(a.Targets(), func(target string) bool {
				return deleted[target] || h.separates(a.Name, target) && h.hadSameOwner(a.Name, target)
			})
			if len(cut) == 0 {
				continue
			}
			h.cut[a.Name] = cut
			if len(cut) == len(a.To) && !strings.HasPrefix(a.Name, "@") { // As a target, @DOMAIN is not the catch-all.
				deleted[a.Name] = true
			}
		}
		if len(deleted) == before {
			return
		}
	}
}

// planForwards names the forwards that end, and the others that leave or enter a domain that changes hands. Those stay,
// because iwx cannot know who reads them.
func (h *Handover) planForwards(a *mail.Address) {
	cut := h.cut[a.Name]
	kept := lists.Filter(a.Targets(), func(target string) bool {
		return h.separates(a.Name, target) && !slices.Contains(cut, target)
	})

	targets := strings.Join(cut, ", ")
	switch {
	case cut == nil:
	case !a.IsAlias() && a.Discard && len(cut) == len(a.Forward):
		h.Steps.Warn("revoke", "mailbox", a.Name, "no longer forwards to %s, and stores its mail instead", targets)
	case !a.IsAlias():
		h.Steps.Warn("revoke", "mailbox", a.Name, "no longer forwards to %s", targets)
	case len(cut) == len(a.To):
		h.Steps.Warn("delete", "mail alias", a.Name, "is deleted, because it only delivers to %s", targets)
	default:
		h.Steps.Warn("revoke", "mail alias", a.Name, "no longer delivers to %s", targets)
	}

	targets = strings.Join(kept, ", ")
	switch {
	case kept == nil:
	case a.IsAlias():
		h.Steps.Warn("keep", "mail alias", a.Name, "still delivers to %s; a mailbox among its targets may also send as it", targets)
	default:
		h.Steps.Warn("keep", "mailbox", a.Name, "still forwards to %s", targets)
	}
}

// AddTo makes the handover part of a change. It reads the addresses again, so that it undoes no edit that was made
// since the plan.
func (h *Handover) AddTo(ctx context.Context, server *local.Server, change *state.SiteChange) error {
	if len(h.revoked)+len(h.cut) == 0 {
		return nil
	}
	directory, err := server.Store.MailAsEntered(ctx)
	if err != nil {
		return err
	}
	h.changeAddresses(directory.Addresses, change)
	return nil
}

func (h *Handover) changeAddresses(addresses []mail.Address, change *state.SiteChange) {
	for _, a := range addresses {
		revoked, cut := h.revoked[a.Name], h.cut[a.Name]
		if revoked == nil && cut == nil {
			continue
		}
		targets := lists.Filter(a.Targets(), func(target string) bool { return !slices.Contains(cut, target) })
		if len(targets) == 0 && a.IsAlias() {
			change.DeletedMail = append(change.DeletedMail, a.Name)
			continue
		}
		if len(targets) == 0 && cut != nil { // Its mail would reach nobody.
			a.Discard = false
		}
		a.SetTargets(targets)
		a.SendAs = lists.Filter(a.SendAs, func(sender string) bool { return !slices.Contains(revoked, sender) })
		change.ChangedAddresses = append(change.ChangedAddresses, a)
	}
}

// References lists what keeps running in an account that gives something up. list has its remaining sites, and words
// has the domains, paths and databases by which a command could refer to the thing.
//
// Every job of the shared crontab is listed, because a script can hide what it works on. Jobs, programs and redirects
// that contain one of the words are warnings.
func References(list []*site.Site, what string, words []string) (steps plan.Steps) {
	if len(list) == 0 {
		return nil
	}
	pattern := wordPattern(words)
	stays := "stays with account " + list[0].User
	refers := stays + ", and still refers to " + what
	for _, job := range jobsIn(list[0].Crontab) {
		if pattern.MatchString(job) {
			steps.Warn("keep", "job", strconv.Quote(job), "%s; see iwx-site cron show %s", refers, list[0].Domain)
		} else {
			steps.Add("keep", "job", strconv.Quote(job), stays)
		}
	}
	for _, s := range list {
		for _, job := range lists.Filter(jobsIn(s.OwnCrontab), pattern.MatchString) {
			steps.Warn("keep", "job", strconv.Quote(job), "%s; see iwx-site cron show --own %s", refers, s.Domain)
		}
		for _, p := range s.Programs {
			if pattern.MatchString(p.Directory + " " + strings.Join(p.Command, " ")) {
				steps.Warn("keep", "program", p.Name+" of "+s.Domain, "%s", refers)
			}
		}
		if pattern.MatchString(s.Redirect + " " + s.Proxy) {
			steps.Warn("keep", "site", s.Domain, "%s, and still forwards its visitors to %s", stays, s.Redirect+s.Proxy)
		}
	}
	return steps
}

// JobsNaming returns the jobs of a stored crontab that contain one of the words, each in quotes.
func JobsNaming(crontab string, words []string) (jobs []string) {
	if len(words) == 0 {
		return nil
	}
	pattern := wordPattern(words)
	for _, job := range jobsIn(crontab) {
		if pattern.MatchString(job) {
			jobs = append(jobs, strconv.Quote(job))
		}
	}
	return jobs
}

func wordPattern(words []string) *regexp.Regexp {
	return regexp.MustCompile(`(?i)(^|[^\w.-])(www\.)?(` + lists.Join(words, "|", regexp.QuoteMeta) + `)($|[^\w.-])`)
}

// jobsIn returns the jobs of a stored crontab, each as one line.
func jobsIn(text string) []string {
	table, _ := crontab.Parse("crontab", text) // It returns the valid lines in spite of an error.
	if table == nil {
		return nil
	}
	return lists.Map(table.Jobs(), func(job crontab.Job) string { return job.Schedule + " " + job.Command })
}
