package site

import (
	"fmt"
	"slices"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// The shells of users who may log in, and of those who may not.
const (
	LoginShell = "/bin/bash"
	NoShell    = "/usr/sbin/nologin"
)

// maxUser is the longest name that useradd(8) accepts: 32 bytes in utmp(5) with the final NUL.
const maxUser = 31

// userName matches names that every tool accepts, and that are valid in addresses of mail.
var userName = input.Pattern(`^[a-z][a-z0-9_-]*$`)

// CheckUser fails with fault.Usage if the user of a site cannot have the name: it is invalid, or
// reserved.
func CheckUser(name string) error {
	bad := func(why string) error {
		return fault.Hint(fault.New(fault.Usage, "user name %.100q %s", name, why), "use a name that starts with a letter and contains only letters, digits, - and _, or omit it to derive one from the domain")
	}
	switch {
	case !userName().MatchString(name):
		return bad("must start with a lower-case letter and contain only lower-case letters, digits, - and _")
	case len(name) > maxUser:
		return bad(fmt.Sprintf("is longer than %d characters", maxUser))
	case slices.Contains(strings.Fields(reserved), name):
		return bad("is reserved for the system, a service or a standard mail address")
	}
	return nil
}

// reserved has the users and groups of the system (base-passwd, systemd-sysusers(8)) and of common
// packages, and the mailbox names of RFC 2142.
const reserved = `root daemon bin sys sync games man lp mail news uucp proxy www-data backup list irc gnats nobody
		_apt systemd-network systemd-resolve systemd-timesync systemd-coredump systemd-oom messagebus dbus polkitd sshd tss
		adm shutdown halt operator ftp wheel users staff sudo tty disk kmem dialout fax voice cdrom floppy tape audio src
		shadow utmp video sasl plugdev input kvm render crontab nogroup netdev ssl-cert docker lxd libvirt
		apache httpd nginx bind named unbound mysql mariadb postgres redis memcache memcached mongodb elasticsearch
		postfix postdrop exim dovecot dovenull vmail mailman courier opendkim opendmarc rspamd clamav amavis spamd
		proftpd vsftpd haproxy keepalived varnish squid ntp chrony statd rpc rpcuser nfsnobody puppet zabbix nagios
		prometheus grafana git gitlab jenkins tomcat solr www web default test iwx iwx-acme iwx-relay
		postmaster hostmaster webmaster abuse noc security info support sales marketing usenet admin administrator`

// UserFor derives the name of a site's user from the letters and digits in the first label of the domain. If
// that name is reserved, or taken returns true for it, a number is appended: example2.
func UserFor(domain string, taken func(string) bool) string {
	const most = 16 // characters: people type it
	label, _, _ := strings.Cut(domain, ".")
	base := strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= '0' && r <= '9' {
			return r
		}
		return -1
	}, label)
	if base == "" || base[0] < 'a' {
		base = "s" + base
	}
	base = base[:min(len(base), most)]
	name := base
	for n := 2; taken(name) || CheckUser(name) != nil; n++ {
		suffix := fmt.Sprint(n)
		name = base[:min(len(base), most-len(suffix))] + suffix
	}
	return name
}

// UIDs is the range of the ids of sites, inclusive.
type UIDs struct {
	First uint32 `json:"first"`
	Last  uint32 `json:"last"`
}

// Next returns the id for a new site: the next unused one after last, the newest site's, and then
// from the beginning of the range. An id is thus not reused soon: files of a deleted site may
// still have it.
func (r UIDs) Next(last uint32, used func(uint32) bool) (uint32, error) {
	size := r.Last - r.First + 1
	if last < r.First || last > r.Last {
		last = r.Last
	}
	for i := range size {
		if id := r.First + (last-r.First+1+i)%size; !used(id) {
			return id, nil
		}
	}
	return 0, fault.Hint(fault.New(fault.Failed, "all ids in site.uid_range (%d to %d) are in use or still own files of deleted sites", r.First, r.Last),
		"change the range in iwx.toml(5); existing sites keep their ids")
}
