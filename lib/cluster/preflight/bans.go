package preflight

import (
	"context"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/cluster/prereq"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// bans looks for fail2ban and crowdsec, which ban addresses that misbehave, and warns if
// they may ban the manager. A health check looks like a client that gives up, and with
// HAProxy the mistakes of all clients come from the manager's address.
func (h Host) bans(ctx context.Context) Result {
	switch {
	case h.Paths.Sandboxed():
		return OwnRoot()
	case len(h.Checkers) == 0:
		return Skip("no services are checked here yet")
	}
	found := h.fail2ban(ctx)
	if crowdsec := h.crowdsec(); found.Status == prereq.Skip || crowdsec.Status == prereq.Warn && found.Status != prereq.Warn {
		found = crowdsec
	}
	return found
}

// quoted finds the words of a line that fail2ban-client prints, which is a list of Python.
var quoted = input.Pattern(`'([^']*)'`)

// fail2ban asks which addresses each jail ignores. Health checks do not connect to ssh.
func (h Host) fail2ban(ctx context.Context) Result {
	if !h.Exists("usr/bin/fail2ban-client") {
		return Skip("neither fail2ban nor crowdsec is installed")
	}
	out, err := h.Command(ctx, "fail2ban-client", "-d")
	if err != nil {
		return Warn("fail2ban-client -d", "cannot read the fail2ban configuration: %v", err)
	}
	ignored := map[string][]string{}
	var jails []string
	for line := range strings.Lines(string(out)) {
		words := lists.Map(quoted().FindAllStringSubmatch(line, -1), func(match []string) string { return match[1] })
		switch {
		case len(words) > 3 && words[0] == "set" && words[2] == "addignoreip":
			ignored[words[1]] = append(ignored[words[1]], words[3:]...)
		case len(words) == 2 && words[0] == "start" && words[1] != "sshd":
			jails = append(jails, words[1])
		}
	}
	for _, jail := range jails {
		if missing := h.banned(ignored[jail]); missing != nil {
			return Warn("add this to the [DEFAULT] section of /etc/fail2ban/jail.local: ignoreip = 127.0.0.1/8 ::1 "+join(h.Checkers)+"; then: fail2ban-client reload",
				"fail2ban may ban the manager (%s): jail %s does not ignore it", join(missing), jail)
		}
	}
	return OK("fail2ban does not ban the manager")
}

// crowdsec looks for the addresses in the whitelists among its parsers.
func (h Host) crowdsec() Result {
	if !h.Exists("usr/bin/crowdsec") {
		return Skip("neither fail2ban nor crowdsec is installed")
	}
	var words []string
	files, _ := filepath.Glob(filepath.Join(h.Sys, "etc/crowdsec/parsers/s02-enrich/*.yaml"))
	for _, file := range files {
		text := h.readFile(strings.TrimPrefix(file, h.Sys))
		if strings.Contains(text, "whitelist:") {
			words = append(words, strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(" \t\n\"'-[],", r) })...)
		}
	}
	if missing := h.banned(words); missing != nil {
		return Warn("add it to the ip list of a whitelist in /etc/crowdsec/parsers/s02-enrich, then run: systemctl reload crowdsec",
			"crowdsec may ban the manager: no whitelist contains %s", join(missing))
	}
	return OK("crowdsec does not ban the manager")
}

// banned returns the manager's addresses that are not among the words, which may be addresses,
// networks and anything else.
func (h Host) banned(ignored []string) []netip.Addr {
	return lists.Filter(h.Checkers, func(addr netip.Addr) bool {
		return !slices.ContainsFunc(ignored, func(word string) bool {
			network, err := netip.ParsePrefix(word)
			return err == nil && network.Masked().Contains(addr) || word == addr.String()
		})
	})
}
