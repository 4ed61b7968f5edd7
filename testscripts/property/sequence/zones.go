package sequence

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"iwx/lib/sys/lists"
)

// records returns what a zone serves, a record to a line.
func records(zone string) string { return must("iwx-dns list %s -H -o name,type,ttl,data", zone) }

// ownSite is site for one whose domain belongs to its own account.
func (r *run) ownSite() fact {
	s := r.site()
	if r.isTaken(s) {
		panic(skip{})
	}
	return s
}

// checkRecords fails if an administrator's record is gone, and the command has named neither it, its zone nor its account.
func (r *run) checkRecords(before world, said string) {
	for f, value := range before {
		data, _, isSet := strings.Cut(strings.TrimPrefix(value, "["), "]")
		if f.kind != "zones" || !isSet || data == "" || strings.Contains(said, data) ||
			strings.HasPrefix(said, "iwx-account delete "+f.user) || strings.HasPrefix(said, "iwx-dns delete --yes "+f.name) {
			continue
		}
		if !slices.ContainsFunc(r.now.parts("", "zones"), func(z fact) bool { return z.name == f.name && strings.Contains(r.now.get(z, f.field), data) }) {
			failf("the record %v is gone", f)
		}
		if !slices.Contains(r.now.names("", "sites"), f.name) && !strings.Contains(records(f.name), data) {
			failf("the record %v is no longer served", f)
		}
	}
}

// reorder gives two new domains the same independent commands in opposite orders.
func (r *run) reorder() {
	s := r.ownSite()
	var zones [2][]string
	for i, order := range [][]int{{0, 1, 2, 3}, {1, 3, 2, 0}} {
		domain := fmt.Sprint(r.word(), i, ".example")
		commands := []string{"iwx-mail domain add --yes %s", "iwx-site edit " + s.name + " --alias %s", "iwx-dns add %s @ TXT token", "iwx-dns edit %s @ MX --ttl 60"}
		for _, at := range order {
			r.prepare(commands[at], domain)
		}
		zones[i] = lists.Map(strings.Split(strings.ReplaceAll(records(domain), domain, ""), "\n"), func(line string) string {
			line, _, _ = strings.Cut(line, "k=rsa")
			return line
		})
		r.prepare("iwx-mail domain delete --yes %[1]s; iwx-site edit %[2]s --no-alias %[1]s; iwx-dns delete --yes %[1]s", domain, s.name)
	}
	if r.look(); !slices.Equal(zones[0], zones[1]) {
		failf("the order of commands matters: %q, and %q", zones[0], zones[1])
	}
}

// moveAddress changes a TTL, and gives the cluster another public address for a while.
func (r *run) moveAddress() {
	r.do("iwx-dns edit %s %s A --ttl 60", r.ownSite().name, r.pick("@", "www", "mail"))
	r.prepare("iwx-cluster-setup config set cluster.public_addresses=$MGR2=198.51.100.7")
	defer must("iwx-cluster-setup config unset cluster.public_addresses")
	for zone := range strings.FieldsSeq(must("iwx-dns list -H -o zone")) {
		if text := records(zone); strings.Contains(text, os.Getenv("MGR2")) {
			failf("zone %s has an address that the cluster has given up:\n%s", zone, text)
		}
	}
}

// moveMail changes where the mail of a domain goes. Its MX record has to agree, so the status does not mention it.
func (r *run) moveMail() {
	s := r.ownSite()
	flags := r.pick("--send-only --mx in.provider.test", "--mx filter.provider.test", "--local-mx")
	r.do("iwx-mail domain add --yes %s "+flags, s.name)
	arrives := strings.Contains(records(s.name), "\t10 mail."+s.name)
	if arrives != (flags == "--local-mx") {
		failf("the MX record of %s has not moved", s.name)
	}
	domain := fact{s.user, "mail_domains", s.name, ""}
	direct := r.now.get(domain, "send_only") == "" && r.now.get(domain, "filtered") == ""
	if direct != arrives {
		failf("the route of %s has not changed with its MX record", s.name)
	}
	status, _, _ := execute("iwx-cluster-setup status 2>&1 | grep 'MX record of'", 0)
	if strings.Contains(status, s.name) {
		failf("the status is wrong about the mail of %s: %s", s.name, status)
	}
}
