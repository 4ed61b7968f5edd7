package mail

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// Lists are the senders whose mail is never or always spam for an account or a domain. Each list is sorted, and has
// entries as ParseSender returns them.
type Lists struct {
	Allow []string `json:"allow,omitempty"`
	Block []string `json:"block,omitempty"`
}

// MaxListed limits the entries of an account's or a domain's two lists together.
const MaxListed = 10_000

var topLevelDomain = input.Pattern(`^(?:\*?@)?\*?\.([A-Za-z][A-Za-z0-9-]{1,62})$`)

// ParseSender reads an entry of a list: an address, a domain or an IP address. A domain may be written as other
// servers have it in their lists: "@example.org", "*@example.org" or "*.example.org". A top-level domain keeps its dot.
func ParseSender(text string) (string, error) {
	text = strings.TrimSpace(text)
	if addr, err := netip.ParseAddr(strings.Trim(text, "[]")); err == nil && addr.Zone() == "" {
		return addr.Unmap().String(), nil
	}
	if tld := topLevelDomain().FindStringSubmatch(text); tld != nil {
		return "." + strings.ToLower(tld[1]), nil
	}
	for _, prefix := range []string{"*@", "@", "*.", "."} {
		text = strings.TrimPrefix(text, prefix)
	}
	switch _, err := netip.ParsePrefix(text); {
	case err == nil, strings.ContainsAny(text, "*?"):
		return "", fault.Hint(fault.New(fault.Usage, "%.300q is a pattern or a network", text), "list an address, a whole domain or a single IP address")
	case !strings.Contains(text, "@"):
		return site.ParseDomain(text)
	}
	address, err := Parse(text)
	if err != nil {
		return "", err
	}
	return Base(address), nil
}

// Change moves senders to one of the lists, and removes others from both. It fails if the lists become too long.
func (l *Lists) Change(allow, block, remove []string) error {
	moved := lists.Set(slices.Concat(allow, block, remove))
	change := func(list, added []string) []string {
		list = append(slices.DeleteFunc(list, func(sender string) bool { return moved[sender] }), added...)
		return lists.Unique(list)
	}
	l.Allow, l.Block = change(l.Allow, allow), change(l.Block, block)
	return CheckListed(len(l.Allow) + len(l.Block))
}

// CheckListed fails if an account or a domain cannot list so many senders.
func CheckListed(count int) error {
	if count > MaxListed {
		return fault.Hint(fault.New(fault.Usage, "the lists would have %d senders; the limit is %d", count, MaxListed), "list whole domains instead of their addresses")
	}
	return nil
}

// Normalize checks lists that come from outside, and gives them the form that the cluster stores.
func (l *Lists) Normalize() error {
	err := CheckListed(len(l.Allow) + len(l.Block))
	for _, list := range [][]string{l.Allow, l.Block} {
		for i := 0; i < len(list) && err == nil; i++ {
			list[i], err = ParseSender(list[i])
		}
	}
	allow, block := l.Allow, l.Block
	*l = Lists{}
	return cmp.Or(err, l.Change(allow, nil, nil), l.Change(nil, block, nil))
}
