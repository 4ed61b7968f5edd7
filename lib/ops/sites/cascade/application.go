package cascade

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"iwx/lib/local"
	"iwx/lib/nodestatus/logs"
	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// AwaitApplication waits until every server has tried the current release of a site's web application, and fails with the
// reason if it does not work on one of them. It does nothing if the site has none, or if that is stopped or suspended.
// A server that does not answer only causes a warning, unless timeout is set and passes.
func AwaitApplication(ctx context.Context, server *local.Server, s *site.Site, timeout time.Duration) error {
	program := s.WebApplication()
	if program == nil || program.Stopped || s.Suspended {
		return nil
	}
	limit := time.Minute // A trial takes up to 50 seconds.
	if program.StopFirst {
		limit += program.Grace()
	}
	var failed atomic.Bool
	took := wait.Stopwatch()
	_, reasons, err := logs.AskAll(ctx, server, unit.StartService, s.Domain, cmp.Or(timeout, limit), func(why string) string {
		failed.CompareAndSwap(false, why != "")
		return why
	})
	switch {
	case err != nil:
		return err
	case failed.Load():
		err = fault.New(fault.Failed, "the new release of site %s does not work: %v", s.Domain, reasons)
		return fault.Hint(err, "iwx-site log %s", s.Domain)
	case reasons != nil && timeout > 0 && took() >= timeout:
		err = fault.New(fault.TimedOut, "timed out after %s: %s of site %s is still starting", human.Duration(timeout), program, s.Domain)
		return fault.Hint(err, "iwx-site check %s", s.Domain)
	case reasons != nil:
		server.Warnf("cannot tell whether the web application has started: %v", reasons)
	}
	states, _, err := ProgramStates(ctx, server, s.Domain)
	for _, state := range states {
		if state.Name != program.Name {
			continue
		}
		if state.Warning != "" {
			server.Warnf("%s %s", program, state.Warning)
			break
		}
	}
	return err
}

// ProgramStates asks all servers about the programs of a site, or with "" about those of all sites. missing names the
// servers that have not answered.
func ProgramStates(ctx context.Context, server *local.Server, domain string) (states []unit.ProgramState, missing, err error) {
	const limit = 3 * time.Second
	answers, missing, err := logs.AskAll(ctx, server, unit.ProgramsService, domain, limit, func([]unit.ProgramState) string { return "" })
	return slices.Concat(answers...), missing, err
}
