package mailserver

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"iwx/lib/mail"
	"iwx/lib/sys/lists"
)

// owners returns each address with the logins that may send as it, between commas. Those are the account itself, or
// the accounts that an alias leads to, and then the accounts that were granted the address or its domain. An alias
// without any is its own login, which nobody has.
func (b *addressBook) owners() iter.Seq2[string, string] {
	granted := map[string][]string{}
	for i := range b.Addresses {
		for _, address := range b.Addresses[i].SendAs {
			granted[address] = append(granted[address], b.Addresses[i].Name)
		}
	}
	behind := map[string][]string{}
	var accounts func(name string) []string
	accounts = func(name string) []string {
		a := b.addresses[name]
		list, known := behind[name]
		switch {
		case known || a == nil:
			return list
		case !a.IsAlias():
			return []string{name}
		}
		behind[name] = nil // An imported alias may lead back to itself.
		for _, target := range a.To {
			list = append(list, accounts(target)...)
		}
		behind[name] = lists.Unique(list)
		return behind[name]
	}
	names := slices.AppendSeq(slices.Collect(maps.Keys(b.addresses)), maps.Keys(granted))
	for _, domain := range b.Domains { // or a catch-all's accounts could send as these
		names = append(names, roles(domain)...)
	}
	slices.Sort(names)
	return func(yield func(string, string) bool) {
		for _, name := range slices.Compact(names) {
			list, domain := accounts(name), "@"+mail.Domain(name)
			if b.addresses[name] == nil && !slices.Contains(roles(domain[1:]), name) {
				list = accounts(domain)
			}
			if list = slices.Concat(list, granted[name], granted[domain]); len(list) == 0 {
				list = []string{name}
			}
			if !yield(name, strings.Join(slices.Compact(list), ",")) {
				return
			}
		}
	}
}

// roles returns the addresses that every domain has. RFC 5321 §4.5.1 and RFC 2142 §4 require the first two. The third
// gets cron's mail on a server that is named after the domain.
func roles(domain string) []string {
	return []string{"postmaster@" + domain, "abuse@" + domain, "root@" + domain}
}
