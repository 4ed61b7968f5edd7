package delivery

import (
	"context"
	"net/netip"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
)

// route is a setting with which Postfix passes mail to a mailbox server such as Dovecot.
type route struct {
	setting, value string
	host           string // of an LMTP server; "" for a program or a socket on the same server
	table          string // the lookup table of the setting that has the value, if any
}

// postfix is the configuration of a server's Postfix.
type postfix struct {
	settings map[string]string
	services map[string][]string // the command line of each transport in master.cf
	entries  []route             // the results in the transport tables, whose hosts are not known yet
}

// transportSettings returns the settings that name the transport to mailboxes; see postconf(5).
func transportSettings() []string {
	return []string{"virtual_transport", "local_transport", "mailbox_transport", "fallback_transport"}
}

// readPostfix asks the Postfix below a root directory for its configuration. That is empty if it is not installed.
func readPostfix(ctx context.Context, root string) (postfix, error) {
	p := postfix{settings: map[string]string{}, services: map[string][]string{}}
	dir := filepath.Join("/", root, "etc/postfix")
	files := []string{filepath.Join(dir, "main.cf"), filepath.Join(dir, "master.cf")}
	if _, err := exec.LookPath("postconf"); err != nil || slices.ContainsFunc(files, atomicfile.IsMissing) {
		return p, nil
	}
	args := []string{"-c", dir, "-x", "myhostname", "virtual_mailbox_domains", "mailbox_command"}
	out, err := command.Recall(ctx, files, "postconf", slices.Concat(args, transportSettings(), tableSettings())...)
	if err != nil {
		return p, err
	}
	for line := range strings.Lines(out) {
		name, value, _ := strings.Cut(line, " =")
		p.settings[name] = strings.TrimSpace(value)
	}
	out, err = command.Recall(ctx, files, "postconf", "-c", dir, "-M")
	if err != nil {
		return p, err
	}
	const commandField = 7 // master(5)
	for line := range strings.Lines(out) {
		if fields := strings.Fields(line); len(fields) > commandField && fields[1] == "unix" {
			p.services[fields[0]] = fields[commandField:]
		}
	}
	p.entries, err = readTables(ctx, dir, p.settings)
	return p, err
}

// routes returns the settings in effect that lead to a mailbox server. Postfix's own delivery agents touch no index.
func (p postfix) routes() (list []route) {
	var candidates []route
	for _, setting := range transportSettings() {
		if setting != "virtual_transport" || p.settings["virtual_mailbox_domains"] != "" {
			candidates = append(candidates, route{setting: setting, value: p.settings[setting]})
		}
	}
	for _, r := range append(candidates, p.entries...) {
		transport, nexthop, _ := strings.Cut(r.value, ":")
		argv := p.services[transport]
		switch {
		case len(argv) == 0:
		case argv[0] == "lmtp":
			r.host = lmtpHost(nexthop)
			list = append(list, r)
		case argv[0] == "pipe" && runsDovecot(strings.Join(argv, " ")):
			list = append(list, r)
		}
	}

	// mailbox_transport takes precedence; see local(8).
	if value := p.settings["mailbox_command"]; runsDovecot(value) && p.settings["mailbox_transport"] == "" {
		list = append(list, route{setting: "mailbox_command", value: value})
	}
	return list
}

// runsDovecot reports whether a command line has Dovecot's delivery agent, by its present or its former name.
func runsDovecot(line string) bool {
	return strings.Contains(line, "dovecot-lda") || strings.Contains(line, "dovecot/deliver")
}

// lmtpHost returns the host in a next hop of lmtp(8), or "" for a socket.
func lmtpHost(nexthop string) string {
	if strings.HasPrefix(nexthop, "unix:") {
		return ""
	}
	nexthop = strings.ToLower(strings.TrimPrefix(nexthop, "inet:"))
	if bracketed, found := strings.CutPrefix(nexthop, "["); found {
		host, _, _ := strings.Cut(bracketed, "]")
		return strings.TrimPrefix(host, "ipv6:")
	}
	host, _, _ := strings.Cut(nexthop, ":")
	return host
}

// String returns the route as the administrator has written it.
func (r route) String() string {
	if r.table != "" {
		return r.value + " in " + r.setting
	}
	return r.setting + " = " + r.value
}

// address returns the address of the route's host, which is invalid for a name.
func (r route) address() netip.Addr {
	address, _ := netip.ParseAddr(r.host)
	return address
}
