package cascade

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"

	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/answers"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// SuspendOpened ends an operation that has replaced files, and has thereby opened something. It suspends those sites, even
// after an interrupt, and records the URLs, so that resuming the sites checks them again. The files stay, since the
// rules that they have lost may be those of malware.
//
// It returns the error that names the URLs, whose hint begins with repair. For a site that was suspended anyway, it only
// warns.
func SuspendOpened(ctx context.Context, server *local.Server, opened []answers.Finding, repair string) error {
	if len(opened) == 0 {
		return nil
	}
	failure := suspendOpened(context.WithoutCancel(ctx), server, opened)
	var wrong []error
	var domains []string
	for _, finding := range opened {
		if finding.WasSuspended {
			server.Warnf("%s, once the site is resumed", finding)
			continue
		}
		wrong = append(wrong, fault.New(fault.Failed, "%s", finding))
		domains = lists.AppendNew(domains, finding.Domain)
	}
	if failure != nil {
		return errors.Join(append(wrong, fault.Errorf("cannot suspend the site on all servers: %w", failure))...)
	}
	for _, domain := range domains {
		wrong = append(wrong, SuspensionError(domain, repair))
	}
	return errors.Join(wrong...)
}

// CloseSingleFiles closes the files by name in each site that has opened only a few of them, so that it can stay online.
// It returns the other findings, for SuspendOpened, or all of them if that has failed.
func CloseSingleFiles(ctx context.Context, server *local.Server, opened []answers.Finding) []answers.Finding {
	groups := lists.Group(opened, func(f answers.Finding) bool { return f.IsSingleFile })
	single := groups[true]
	if len(single) == 0 {
		return opened
	}
	patternOf := func(f answers.Finding) string { return "^" + regexp.QuoteMeta(f.Protected.Path) + "(/|$)" }
	err := editOpened(context.WithoutCancel(ctx), server, single, "closed paths of", func(s *site.Site, f answers.Finding) {
		s.Closed = lists.AppendNew(slices.Clip(s.Closed), patternOf(f))
	})
	if err != nil {
		server.Warnf("cannot close the files on all servers: %s", fault.Message(err))
		return opened
	}
	for _, f := range single {
		server.Notef("%s%s stays closed, although no rule in its files denies it now; to serve it: iwx-site edit %[1]s --no-close %[3]s",
			f.Domain, f.Protected.Path, queue.Quote(patternOf(f)))
	}
	return groups[false]
}

// SuspensionError says that a site was suspended because its new files open something.
func SuspensionError(domain, repair string) error {
	return fault.Hint(fault.New(fault.Failed, "site %s has its new files, and has been suspended", domain),
		"%s\nonce that is protected again: iwx-site resume %s\nif visitors are meant to get it: iwx-site resume %[2]s --publish",
		repair, domain)
}

func suspendOpened(ctx context.Context, server *local.Server, opened []answers.Finding) error {
	return editOpened(ctx, server, opened, "suspended", func(s *site.Site, finding answers.Finding) {
		s.RememberProtected(finding.Protected)
		if !finding.WasSuspended {
			s.SetSuspended(true)
		}
	})
}

// editOpened calls edit for each finding with its site, and waits until all servers have the change. done begins the
// message.
func editOpened(ctx context.Context, server *local.Server, opened []answers.Finding, done string, edit func(*site.Site, answers.Finding)) error {
	editor, err := sites.Lock(ctx, server)
	if err != nil {
		return err
	}
	defer editor.Unlock()
	p := plan.New(ctx, editor)
	domains := lists.Unique(lists.Map(opened, func(f answers.Finding) string { return f.Domain }))
	for _, domain := range domains {
		row, err := sites.Find(ctx, server, domain)
		if err != nil {
			return err
		}
		s := row.Site
		for _, finding := range opened {
			if finding.Domain == domain {
				edit(&s, finding)
			}
		}
		if s.Suspended {
			p.DropBadCertificate(&s)
		}
		if err := p.Update(row, s); err != nil {
			return err
		}
	}
	w := await.Flags{Asked: true, Timeout: time.Minute}
	seq, err := Commit(ctx, editor, p.Change, done+" "+strings.Join(domains, ", "), w)
	if err != nil {
		return err
	}
	_ = answers.AwaitReload(ctx, server) // This only skips the interval. Await reports a failure.
	for i := range p.Change.Specs {
		if s := &p.Change.Specs[i].Site; s.Suspended {
			sites.PauseDatabases(ctx, server, s)
		}
	}
	return Await(ctx, editor, seq, w)
}
