package mailserver

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/converge"
	"iwx/lib/mail"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// server is the mail server that Applier finds.
type server struct {
	Places
	spec     *Spec
	dovecot  Features
	filter   bool   // rspamd signs mail and marks spam
	libexec  string // Dovecot's directory with programs
	tables   string // type of Postfix's tables, "hash"
	srs      bool   // postsrsd rewrites the senders of forwarded mail
	identity Identity

	submitters string // group of sendmail(1)
	senderMaps string // local_login_sender_maps, which Postfix has since 3.6
}

// InstallHint is the command that installs the programs for mail.
const InstallHint = "iwx-cluster-setup enable mail"

// lacks returns the error for a missing program.
func lacks(what string) error {
	return fault.Hint(fault.New(fault.Failed, "%s is not installed", what), "on the manager: %s", InstallHint)
}

// find returns the mail server for an item. It fails if a program is missing.
func (a *Applier) find(ctx context.Context, item converge.Item) (*server, error) {
	s := &server{spec: &Spec{}, Places: PlacesAt(a.Root)}
	if err := item.Decode(s.spec); err != nil {
		return nil, err
	}
	if !hasPostfix() {
		return nil, lacks("Postfix")
	}
	if _, err := exec.LookPath("doveconf"); err != nil {
		return nil, lacks("Dovecot")
	}
	var err error
	if s.libexec, err = command.Recall(ctx, nil, "doveconf", "-d", "-h", "libexec_dir"); err != nil {
		return nil, err
	}
	for _, protocol := range []string{"imap", "pop3", "lmtp"} {
		if _, err := os.Stat(filepath.Join(s.libexec, protocol)); err != nil && (s.spec.HasMailboxes || protocol != "lmtp") {
			return nil, lacks("Dovecot's " + protocol)
		}
	}
	version, err := command.Recall(ctx, nil, "dovecot", "--version")
	if err != nil {
		return nil, err
	}
	s.dovecot.New = version >= "2.4"
	s.dovecot.Sieve = atomicfile.Exists(filepath.Join(s.libexec, "managesieve"))
	s.filter = s.spec.HasMailboxes && mail.HasFilter()
	s.srs = s.spec.HasMailboxes && s.hasSRS()
	s.dovecot.SRS = s.srs && s.filter
	s.dovecot.Capacity = localCapacity(s.spec.HasMailboxes)
	if a.Identity != nil {
		if s.identity, err = a.Identity(); err != nil {
			return nil, err
		}
	}
	values, err := s.values(ctx, "queue_directory", "default_database_type", "myhostname", "setgid_group", "local_login_sender_maps")
	s.Queue, s.tables, s.Hostname, s.submitters = values["queue_directory"], values["default_database_type"], values["myhostname"], values["setgid_group"]
	s.senderMaps = values["local_login_sender_maps"]
	return s, err
}

// values returns settings of Postfix with their variables expanded. Those that its version lacks are left out.
func (p Places) values(ctx context.Context, names ...string) (map[string]string, error) {
	out, err := p.postconf(ctx, append([]string{"-x"}, names...)...)
	return parseValues(out), err
}

// parseValues reads the output of postconf.
func parseValues(out string) map[string]string {
	values := map[string]string{}
	for line := range strings.Lines(out) {
		name, value, _ := strings.Cut(line, " =")
		values[name] = strings.TrimSpace(value)
	}
	return values
}

func hasPostfix() bool {
	_, err := exec.LookPath("postconf")
	return err == nil
}

// PlacesAt returns where the files below a root directory are, except those that only Postfix can name.
func PlacesAt(root string) Places {
	at := func(path string) string { return filepath.Join(root, path) }
	return Places{
		Etc: at("/etc"), Dovecot: at("/etc/dovecot"), Postfix: at("/etc/postfix"), Rspamd: at("/etc/rspamd"),
		Counts: at("/var/lib/rspamd/iwx"), NodeList: host.At(root).MailNodes, Mailboxes: at(Mailboxes),
	}
}

func (p Places) postconf(ctx context.Context, args ...string) (string, error) {
	files := []string{filepath.Join(p.Postfix, "main.cf"), filepath.Join(p.Postfix, "master.cf")}
	out, err := command.Recall(ctx, files, "postconf", append([]string{"-c", p.Postfix}, args...)...)
	if err == nil && len(args) > 0 && args[0] == "-e" {
		err = p.backdate()
	}
	return out, err
}

// backdate makes main.cf look a few seconds old after iwx has replaced it. Every Postfix program waits until the file
// has been unchanged for two seconds, in case an editor is still writing it.
func (p Places) backdate() error {
	file := filepath.Join(p.Postfix, "main.cf")
	info, err := os.Stat(file)
	if err != nil {
		return err
	}
	return os.Chtimes(file, time.Time{}, info.ModTime().Add(-3*time.Second))
}

// applied returns the file with the digest of the item that was applied last. It is missing while one is
// being applied.
func (p Places) applied() string { return filepath.Join(p.Dovecot, "iwx/applied") }

// IsApplied reports whether the mail server below root has been given an item.
func IsApplied(root string, item converge.Item) bool {
	digest, _ := atomicfile.ReadText(PlacesAt(root).applied())
	return digest == item.Digest()
}

func (p Places) config() string { return filepath.Join(p.Dovecot, "dovecot.conf") }

// changes returns the arguments of postconf that change main.cf and master.cf to what they should be.
func (s *server) changes(ctx context.Context) (list [][]string, err error) {
	want := MainCF(s.Places, s.spec, s.tables, s.srs)
	replaceable := lists.Map(s.replacements(), func(r replacement) string { return r.name })
	values, err := s.values(ctx, append([]string{"smtp_helo_name"}, replaceable...)...)
	if err != nil {
		return nil, err
	}
	for _, setting := range s.replacements() {
		value, known := values[setting.name]
		if kind, _, _ := strings.Cut(value, ":"); known && kind == setting.is {
			want = append(want, setting.name+" = "+setting.by)
		}
	}
	first := slices.IndexFunc(s.spec.Hosts, func(name string) bool { return strings.HasPrefix(name, mail.Host("")) })
	if s.spec.HasMailboxes && first >= 0 && !s.spec.alike() && !isQualified(values["smtp_helo_name"]) {
		want = append(want, "smtp_helo_name = "+s.spec.Hosts[first])
	}
	shared, err := s.shared(ctx)
	if err != nil {
		return nil, err
	}
	want = append(want, shared...)
	names := make([]string, len(want))
	for i, setting := range want {
		names[i], _, _ = strings.Cut(setting, " ")
	}
	out, err := s.postconf(ctx, names...)
	if err != nil {
		return nil, err
	}
	is := strings.Split(out, "\n")
	settings := lists.Filter(want, func(setting string) bool { return !slices.Contains(is, strings.TrimSpace(setting)) })
	if settings != nil {
		list = append(list, append([]string{"-e"}, settings...))
	}
	if out, err = s.postconf(ctx, "-M"); err != nil {
		return nil, err
	}
	services := MasterCF(s.Places, s.spec, s.tables, s.srs, s.filter)
	if others := rivals(out, services); others != nil {
		list = append(list, append([]string{"-MX"}, others...))
	}
	is = strings.Fields(out)
	entries := []string{"-M"}
	for name, entry := range services {
		if !strings.Contains(strings.Join(is, " ")+" ", entry+" ") {
			entries = append(entries, name+"="+entry)
		}
	}
	if len(entries) > 1 {
		list = append(list, entries)
	}
	return list, nil
}

// anySender is the default of local_login_sender_maps.
const anySender = "static:*"

// sharedSetting is a setting that has a value of iwx beside those of the administrator.
type sharedSetting struct{ name, own string }

func (s *server) sharedSettings() []sharedSetting {
	table := func(name string) string { return s.tables + ":" + s.Table(name) }
	settings := []sharedSetting{
		{"local_login_sender_maps", table(logins)},
		{"sender_canonical_maps", table("senders")},
		{"smtpd_milters", s.milter()},
		{"non_smtpd_milters", s.milter()},
		{"smtpd_restriction_classes", askUser + " " + checkSender},
		{"smtpd_data_restrictions", checkSender},
	}
	if !s.spec.HasMailboxes {
		return settings
	}
	return append(settings, []sharedSetting{
		{"transport_maps", table("transport")},
		{"alias_maps", table("forwards")},
		{"smtpd_milter_maps", "cidr:" + s.Table(strictForServers)},
		{"milter_header_checks", "regexp:" + s.Table("filtered")},
		{"smtp_header_checks", "regexp:" + s.Table("outgoing")},
		{"smtp_delivery_status_filter", "regexp:" + s.Table(loops)},
		{"lmtp_header_checks", "regexp:" + s.Table("delivered")},
		{"sender_dependent_default_transport_maps", smartHostValue(table(smartHost), "route")},
	}...)
}

// othersIn returns the administrator's part of the value of a shared setting.
func (s *server) othersIn(value string, setting sharedSetting) string {
	own := strings.NewReplacer(setting.own, "", milter, "", strictMilter, "", s.spec.formerMilter(), "", userPolicy, "")
	return strings.Trim(own.Replace(value), " ,")
}

// shared returns the shared settings as they should be.
func (s *server) shared(ctx context.Context) (list []string, err error) {
	settings := s.sharedSettings()
	values, err := s.values(ctx, lists.Map(settings, func(s sharedSetting) string { return s.name })...)
	if err != nil {
		return nil, err
	}
	for _, setting := range settings {
		value, known := values[setting.name]
		others := s.othersIn(value, setting)
		switch {
		case !known:
			continue
		case setting.name == "transport_maps", setting.name == "local_login_sender_maps", setting.name == "smtpd_milter_maps":
			value = strings.TrimSpace(setting.own + " " + others) // the first one wins
		case setting.own == s.milter() && !s.filter:
			value = others
		default:
			value = strings.TrimSpace(others + " " + setting.own)
		}
		list = append(list, setting.name+" = "+value)
	}
	return list, nil
}

// originals are the files of which keep makes copies.
func (p Places) originals() []string {
	return []string{p.config(), filepath.Join(p.Postfix, "main.cf"), filepath.Join(p.Postfix, "master.cf")}
}

// dirs are the directories that have only files of iwx.
func (p Places) dirs() []string {
	return []string{filepath.Join(p.Postfix, "iwx"), filepath.Join(p.Dovecot, "iwx")}
}

// Found returns the settings of Postfix below a root directory with which somebody receives mail for
// others than the server's own users. It fails if Postfix is not installed, or has virtual domains that iwx would displace.
func Found(ctx context.Context, root string) (settings []string, err error) {
	p := PlacesAt(root)
	if !hasPostfix() {
		return nil, lacks("Postfix")
	}
	if err := checkNoOwnDomains(ctx, p); err != nil {
		return nil, err
	}
	out, err := p.postconf(ctx, "-n")
	for line := range strings.Lines(out) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " =")
		if value != "" && slices.Contains([]string{"virtual_mailbox_domains", "virtual_alias_domains", "virtual_alias_maps", "relay_domains", "transport_maps"}, name) {
			settings = append(settings, name+" ="+value)
		}
	}
	return settings, err
}

// baseDir returns the directory with Dovecot's sockets.
func (p Places) baseDir(ctx context.Context) (string, error) {
	setting, err := command.Output(ctx, "doveconf", "-c", p.config(), "base_dir")
	_, dir, _ := strings.Cut(setting, " = ")
	return dir, err
}

// Kick ends the connections of mail clients to an account, if Dovecot runs.
func Kick(ctx context.Context, root, address string) error {
	p := PlacesAt(root)
	dir, err := p.baseDir(ctx)
	if err != nil {
		return err
	}
	if pid, err := host.ReadPID(filepath.Join(dir, "master.pid")); err != nil || pid == 0 {
		return err
	}
	// Dovecot looks at the file of accounts once a second. Until then, a program that was kicked could log in again.
	if err := wait.Sleep(ctx, time.Second); err != nil {
		return err
	}
	_, err = command.Output(ctx, "doveadm", "-c", p.config(), "kick", address)
	const nobody = 68 // EX_NOHOST, sysexits(3): there was no connection
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) && exit.ExitCode() == nobody {
		return nil
	}
	return err
}
