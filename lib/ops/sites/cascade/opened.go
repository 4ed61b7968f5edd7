package cascade

import (
	"context"
	"errors"
	"strings"
	"time"

	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/answers"
	"iwx/lib/ops/sites/plan"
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

// SuspensionError says that a site was suspended because its new files open something.
func SuspensionError(domain, repair string) error {
	return fault.Hint(fault.New(fault.Failed, "site %s has its new files, and has been suspended", domain),
		"%s\nonce that is protected again: iwx-site resume %s\nif visitors are meant to get it: iwx-site resume %[2]s --publish",
		repair, domain)
}

func suspendOpened(ctx context.Context, server *local.Server, opened []answers.Finding) error {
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
			if finding.Domain != domain {
				continue
			}
			s.RememberProtected(finding.Protected)
			if !finding.WasSuspended {
				s.SetSuspended(true)
			}
		}
		p.DropBadCertificate(&s)
		if err := p.Update(row, s); err != nil {
			return err
		}
	}
	w := await.Flags{Asked: true, Timeout: time.Minute}
	seq, err := Commit(ctx, editor, p.Change, "suspended "+strings.Join(domains, ", "), w)
	if err != nil {
		return err
	}
	_ = answers.AwaitReload(ctx, server) // This only skips the interval. Await reports a failure.
	for i := range p.Change.Specs {
		sites.PauseDatabases(ctx, server, &p.Change.Specs[i].Site)
	}
	return Await(ctx, editor, seq, w)
}
