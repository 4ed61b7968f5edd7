package mail

import (
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Route says where the mail of a domain should go. The zero value means that it comes straight to the mailboxes here.
type Route struct {
	SendOnly bool `json:"send_only,omitempty"` // Its mailboxes are elsewhere.
	Filtered bool `json:"filtered,omitempty"`  // Its mailboxes are here, behind an outside filter.

	// FilterFrom lists the networks from which that filter delivers. Only they are trusted to name the original sender.
	FilterFrom []string `json:"filter_from,omitempty"`
}

// maxFilterRanges limits Route.FilterFrom.
const maxFilterRanges = 500

// Check validates a route that comes from outside, and gives it the form that the cluster stores.
func (r *Route) Check() error {
	if len(r.FilterFrom) > maxFilterRanges {
		return fault.New(fault.Usage, "the filter has %d address ranges; the limit is %d", len(r.FilterFrom), maxFilterRanges)
	}
	var ranges []string
	for _, text := range r.FilterFrom {
		network, err := parseFilterRange(text)
		if err != nil {
			return fault.Hint(err, "give the ranges that the filter's provider publishes, such as 192.0.2.0/24")
		}
		ranges = append(ranges, network.String())
	}
	r.FilterFrom = lists.Unique(ranges)
	if !r.Filtered && len(ranges) > 0 {
		return fault.New(fault.Usage, "filter_from has address ranges, but filtered is not true")
	}
	if r.SendOnly && r.Filtered {
		err := fault.New(fault.Usage, "a send-only domain cannot be filtered, since its mail does not come here")
		return fault.Hint(err, "choose one of the two; see WHERE A DOMAIN'S MAIL GOES in iwx-mail-server(7)")
	}
	return nil
}

// parseFilterRange reads a network or a single address.
func parseFilterRange(text string) (netip.Prefix, error) {
	text = strings.TrimSpace(text)
	network, err := netip.ParsePrefix(text)
	if addr, addrErr := netip.ParseAddr(text); addrErr == nil {
		network, err = addr.Prefix(addr.BitLen())
	}
	if err != nil || network.Addr().Is4In6() {
		return network, fault.New(fault.Usage, "%.100q is not an IP address or range", text)
	}
	if network.Bits() < 8 || network.Addr().Is6() && network.Bits() < 16 {
		return network, fault.New(fault.Usage, "the range %s is too wide: anybody in it could pose as any sender", network)
	}
	return network.Masked(), nil
}

// Equal reports whether two checked routes are the same.
func (r Route) Equal(other Route) bool {
	return r.SendOnly == other.SendOnly && r.Filtered == other.Filtered && slices.Equal(r.FilterFrom, other.FilterFrom)
}

// IsLeaving reports whether a domain has become send-only, but its public MX record leads here or to its old filter. Its
// mail is then delivered here, since it has nowhere else to go.
func (d *Directory) IsLeaving(domain string) bool {
	return d.Routes[domain].SendOnly && slices.Contains(d.Domains, domain)
}

// IsArriving reports whether a domain has its mailboxes here, but its mail still follows its MX record to another server.
func (d *Directory) IsArriving(domain string) bool {
	return !d.Routes[domain].SendOnly && slices.Contains(d.SendOnly, domain)
}

// FilterRanges returns the networks that are trusted to name the original sender of a domain's mail.
func (d *Directory) FilterRanges(domain string) []string {
	if d.Routes[domain].SendOnly {
		return d.FormerFilters[domain]
	}
	return d.Routes[domain].FilterFrom
}
