package maildns

import (
	"context"
	"slices"
	"time"

	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Record stores an answer about a domain if it is clear, and returns the domain's routing.
func Record(ctx context.Context, server *local.Server, domain string, a Answer) (*mail.Routing, error) {
	return change(ctx, server, domain, func(r *mail.Routing, hasAddresses bool) { follow(server, r, a, hasAddresses) })
}

// RecordChange is Record for a domain whose route the administrator has just set. named are the MX hosts given with it.
func RecordChange(ctx context.Context, server *local.Server, domain string, a Answer, named []string) (*mail.Routing, error) {
	return change(ctx, server, domain, func(r *mail.Routing, hasAddresses bool) {
		switch {
		case len(named) == 0:
		case r.Filtered:
			r.FilterHosts = lists.Unique(slices.Clone(named))
		case r.SendOnly && !filterDiffers(r, a, named):
			r.HasFilter, r.FilterHosts = false, nil
		}
		follow(server, r, a, hasAddresses)
		r.Last.Unsteady = time.Time{}
		if detail, _ := r.Disagreement(); detail != "" && !r.SendOnly {
			r.Last.Since = server.Now() // The record is probably about to change, so the daemon looks more often.
		}
	})
}

// filterDiffers reports whether a domain's old filter is known to be none of the hosts of its provider. Otherwise the
// provider may be behind the same filter, and the move would never end.
func filterDiffers(r *mail.Routing, a Answer, provider []string) bool {
	hosts := r.FilterHosts
	if hosts == nil && a.MX != nil {
		hosts = a.MX.Hosts
	}
	return hosts != nil && !overlap(hosts, provider)
}

func follow(server *local.Server, r *mail.Routing, a Answer, hasAddresses bool) {
	if a.MX != nil {
		r.Follow(*a.MX, hasAddresses, server.LatestConfig().Alert.Delay, server.Now())
	}
}

// change changes the routing of a domain, and wakes the daemon if that affects the mail servers.
func change(ctx context.Context, server *local.Server, domain string, do func(r *mail.Routing, hasAddresses bool)) (*mail.Routing, error) {
	r, changed, err := server.Store.ChangeMailRouting(ctx, domain, do)
	if err != nil {
		return nil, err
	}
	if r == nil {
		return nil, fault.Errorf("%s is no longer a mail domain", domain)
	}
	if changed {
		server.Poke()
	}
	return r, nil
}
