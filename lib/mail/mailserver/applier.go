package mailserver

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"iwx/lib/converge"
	"iwx/lib/mail"
	"iwx/lib/site/realip"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/systemd"
)

// Applier is the converge.Applier of Kind.
type Applier struct {
	Root      string                                             // "" for the server itself
	Directory func(ctx context.Context) (*mail.Directory, error) // from the manager
}

// Check implements converge.Applier.
func (a *Applier) Check(ctx context.Context, item converge.Item) (change string, err error) {
	s, err := a.find(ctx, item)
	if err != nil {
		return "", err
	}
	settings, err := s.changes(ctx)
	if err != nil {
		return "", err
	}
	is, _ := atomicfile.ReadText(s.config())
	if len(settings) > 0 || is != DovecotConf(s.Places, s.spec, s.dovecot) || len(s.filterFiles()) > 0 {
		return "configure Dovecot and Postfix for the cluster's mail", nil
	}
	if digest, _ := atomicfile.ReadText(s.applied()); digest != item.Digest() {
		return "give Dovecot and Postfix the present mail addresses", nil
	}
	if a.Root == "" && !isClosed(ctx, s.spec.SendmailOnly) {
		return "open or close SMTP to the programs of sites", nil
	}
	if a.Root == "" && s.filter && !s.answers(ctx) {
		return "start rspamd, which signs mail", nil
	}
	return "", nil
}

// Apply implements converge.Applier.
func (a *Applier) Apply(ctx context.Context, item converge.Item) error {
	s, err := a.find(ctx, item)
	if err != nil {
		return err
	}
	d, err := a.Directory(ctx)
	if err != nil {
		return err
	}
	// The next change of an account must not interrupt this one: after that, the programs are restarted, on all servers.
	end, limited := ctx.Deadline()
	ctx = context.WithoutCancel(ctx)
	if limited {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, end)
		defer cancel()
	}
	if err := s.keep(); err != nil {
		return err
	}
	if err := s.endNode(ctx, a.Root); err != nil {
		return err
	}
	_, interrupted := os.Stat(s.applied()) // an earlier run, perhaps before the programs had what it wrote
	if err := atomicfile.Remove(s.applied()); err != nil {
		return err
	}
	secured, err := s.writeCertificates(d)
	if err != nil {
		return err
	}
	if err := s.writeData(ctx, d); err != nil {
		return err
	}
	filter, err := s.writeFilter()
	if err != nil {
		return err
	}
	before, _ := atomicfile.ReadText(s.config())
	changed, err := s.configure(ctx)
	if err != nil {
		return err
	}
	if changed || secured || interrupted != nil {
		restart := interrupted != nil || protocols(before) != protocols(DovecotConf(s.Places, s.spec, s.dovecot))
		if err := a.load(ctx, restart); err != nil {
			return err
		}
	}
	if err := s.resume(ctx); err != nil {
		return err
	}
	if err := atomicfile.Write(s.applied(), []byte(item.Digest()), 0o600); err != nil {
		return err
	}
	if a.Root != "" { // it is the network of another server
		return nil
	}
	// These come last: mail passes without them too.
	err = closeSMTP(ctx, s.spec.SendmailOnly)
	if filter || s.filter && !s.answers(ctx) {
		err = errors.Join(err, startFilter(ctx, filter))
	}
	return err
}

// Former ends the names of the copies of originals.
const Former = ".before-iwx"

// keep copies the originals, unless that was done, and creates the directories.
func (s *server) keep() error {
	dirs := s.dirs()
	if _, err := os.Stat(dirs[len(dirs)-1]); err == nil || !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, file := range s.originals() {
		text, err := os.ReadFile(file)
		if err == nil {
			err = atomicfile.Write(file+Former, text, 0o644)
		}
		if err != nil {
			return err
		}
	}
	for _, dir := range dirs {
		if err := atomicfile.MkdirAll(dir, 0o755); err != nil {
			return err
		}
	}
	return nil
}

// endNode restores the originals of Postfix on a manager that was a node before. The manager's settings leave
// alone what an administrator may have chosen there, such as a smart host, and a node's relay all mail to the
// quorum IP, which is this server's own now. What the administrator has added since to the settings of shared stays.
func (s *server) endNode(ctx context.Context, root string) error {
	if !s.spec.HasMailboxes {
		return nil
	}
	if relays, err := s.relays(ctx); err != nil || !relays {
		return err
	}
	if root == "" { // it would refuse mail until it has all settings; load starts it
		if err := systemd.Do(ctx, "stop", "postfix.service"); err != nil {
			return err
		}
	}
	if _, err := s.hold(ctx); err != nil {
		return err
	}
	added, err := s.postconf(ctx, "local_login_sender_maps", "sender_canonical_maps", "smtpd_milters", "non_smtpd_milters", "smtpd_data_restrictions")
	if err != nil {
		return err
	}
	for _, name := range []string{"master.cf", "main.cf"} { // the last has relay_domains
		file := filepath.Join(s.Postfix, name)
		text, err := os.ReadFile(file + Former)
		if err == nil {
			err = atomicfile.Write(file, text, 0o644)
		}
		if err != nil {
			return err
		}
	}
	_, err = s.postconf(ctx, append([]string{"-e"}, strings.Split(added, "\n")...)...)
	return err
}

// protocols returns the line of dovecot.conf that has them.
func protocols(text string) string {
	_, text, _ = strings.Cut("\n"+text, "\nprotocols")
	line, _, _ := strings.Cut(text, "\n")
	return line
}

// load has the programs use the configuration. On a server itself, it also starts them, again if restart is
// true: a reload of Dovecot does not add protocols.
func (a *Applier) load(ctx context.Context, restart bool) error {
	if a.Root != "" {
		return realip.ReloadMail(ctx, a.Root)
	}
	units := []string{"postfix.service"} // a reload of Postfix does not change where it listens
	if restart {
		units = append(units, "dovecot.service")
	}
	err := systemd.Do(ctx, "start", "postfix.service") // its first start makes the directory for Dovecot's sockets
	if err == nil {
		err = systemd.KeepRunning(ctx, "dovecot.service", "postfix.service")
	}
	if err == nil {
		err = systemd.Do(ctx, "restart", units...)
	}
	if err != nil || restart {
		return fault.Hint(err, "journalctl -u dovecot -u postfix")
	}
	return realip.ReloadMail(ctx, "")
}

// Remove implements converge.Applier. The mailboxes stay.
func (a *Applier) Remove(ctx context.Context, item converge.Item) error {
	p, spec := a.places(), &Spec{}
	if err := item.Decode(spec); err != nil {
		return err
	}
	for _, file := range p.originals() {
		if err := os.Rename(file+Former, file); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := realip.ReloadMail(ctx, a.Root); err != nil {
		return err
	}
	if a.Root == "" {
		if err := closeSMTP(ctx, ""); err != nil {
			return err
		}
	}
	if _, err := exec.LookPath("postsuper"); err == nil && spec.HasMailboxes {
		// What programs have sent waits for a service that is gone, see MasterCF. Messages on hold stay there.
		if _, err := command.Output(ctx, "postsuper", "-c", p.Postfix, "-r", "ALL", "incoming", "active", "deferred"); err != nil {
			return err
		}
	}
	if found, err := p.removeFilter(); err != nil {
		return err
	} else if found && a.Root == "" {
		if err := startFilter(ctx, true); err != nil {
			return err
		}
	}
	for _, dir := range p.dirs() {
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
	}
	return nil
}
