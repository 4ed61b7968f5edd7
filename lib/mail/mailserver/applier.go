package mailserver

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strings"

	"iwx/lib/converge"
	"iwx/lib/mail"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/systemd"
)

// Applier is the converge.Applier of mailitem.Kind.
type Applier struct {
	Root      string                                             // "" for the server itself
	Directory func(ctx context.Context) (*mail.Directory, error) // from the manager
	Identity  func() (Identity, error)                           // nil: the server has none

	// HandingOver reports whether another manager is taking over, or has done so. Stop can leave the units failed then.
	HandingOver func(context.Context) bool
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
	milters, err := s.miltersChanged(ctx)
	if err != nil {
		return "", err
	}
	is, _ := atomicfile.ReadText(s.config())
	if len(settings) > 0 || milters || is != DovecotConf(s.Places, s.spec, s.dovecot) || len(s.filterFiles()) > 0 {
		return "configure Dovecot and Postfix for the cluster's mail", nil
	}
	if digest, _ := atomicfile.ReadText(s.applied()); digest != item.Digest() || s.grantsChanged(ctx) {
		return "update the mail addresses in Dovecot and Postfix", nil
	}
	if is, _ := os.ReadFile(s.clusterCertificate()); !bytes.Equal(is, s.identity.Certificate) {
		return "install this server's renewed certificate in Postfix", nil
	}
	if s.needsTraining() {
		return "load the spam filter's training", nil
	}
	if a.Root != "" { // the rest concerns the whole machine
		return "", nil
	}
	if s.spec.HasMailboxes {
		s.dovecot.raiseInotify() // a reboot resets it
	}
	switch {
	case !isClosed(s.spec.SendmailOnly):
		return "allow or block SMTP access for site scripts", nil
	case s.filter && !s.answers(ctx):
		return "start rspamd, which signs mail", nil
	case !s.srsRuns(ctx):
		return "start postsrsd, which rewrites the senders of forwarded mail", nil
	case a.failedUnits(ctx) != nil:
		return "start Postfix or Dovecot again after a failure", nil
	}
	return "", nil
}

// Finishes implements converge.Finisher.
func (a *Applier) Finishes() {}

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
	if err := s.endNode(ctx); err != nil {
		return err
	}
	last, _ := atomicfile.ReadText(s.applied())
	if err := s.saveDisplaced(last == item.Digest()); err != nil {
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
	if err := s.holdForAliases(ctx, a.Root, d); err != nil {
		return err
	}
	routes := s.routes()
	if err := s.writeData(ctx, d); err != nil {
		return err
	}
	trained, companions := s.loadTraining(ctx, a.Root == "") // reported last: mail passes or waits without them
	filter, err := s.writeFilter()
	if err != nil {
		return err
	}
	filter = filter || trained
	srs, err := s.writeSRS(d)
	if err != nil {
		return err
	}
	if a.Root == "" { // first, so that Postfix finds them at their new addresses
		if filter || s.filter && !s.answers(ctx) {
			companions = errors.Join(companions, startFilter(ctx, filter))
		}
		if s.srs && (srs || interrupted != nil) || !s.srsRuns(ctx) {
			companions = errors.Join(companions, startSRS(ctx))
		}
	}
	need, err := s.configure(ctx, d)
	if err != nil {
		return err
	}
	need.dovecot = need.dovecot || secured // Postfix notices a new table of certificates by itself
	if !slices.Equal(s.routes(), routes) {
		need.postfix = true // or its resolver would keep the former route for some seconds
	}
	if interrupted != nil {
		need = reloads{true, true, true, true}
	}
	if err := a.load(ctx, need); err != nil {
		return err
	}
	if err := s.resume(ctx); err != nil {
		return err
	}
	if err := atomicfile.Write(s.applied(), []byte(item.Digest()), 0o600); err != nil {
		return err
	}
	if a.Root != "" { // it is the network of another server
		return companions
	}
	if s.spec.HasMailboxes {
		s.dovecot.raiseInotify()
	}
	return errors.Join(companions, closeSMTP(ctx, s.spec.SendmailOnly), a.startFailed(ctx))
}

// routes returns the lines of the tables that decide whether mail stays here, leaves, waits or is discarded.
func (p Places) routes() (lines []string) {
	for _, name := range []string{smartHost, "domains", "transport", loops, strictForAll} {
		text, _ := atomicfile.ReadText(p.Table(name))
		lines = slices.AppendSeq(lines, strings.Lines(text))
	}
	return slices.DeleteFunc(lines, func(line string) bool { return strings.HasSuffix(line, " :\n") }) // the default route
}

// failedUnits returns the failed units of Postfix and Dovecot, unless mail is meant to be down. On Debian 12, Postfix runs
// in the second one.
func (a *Applier) failedUnits(ctx context.Context) []string {
	failed := systemd.Failed(ctx, "postfix.service", "postfix@-.service", "dovecot.service")
	if failed != nil && a.HandingOver != nil && a.HandingOver(ctx) {
		return nil
	}
	return failed
}

// startFailed starts what has crashed, or has timed out during a slow boot. Debian's units do not restart by themselves.
func (a *Applier) startFailed(ctx context.Context) error {
	units := a.failedUnits(ctx)
	if units == nil {
		return nil
	}
	return fault.Hint(systemd.Do(ctx, "start", units...), "journalctl -u dovecot -u postfix")
}

// Former ends the names of the copies of originals.
const Former = ".before-iwx"

// keep copies the originals, unless that was done, and creates the directories.
func (s *server) keep() error {
	dirs := s.dirs()
	if _, err := os.Stat(dirs[len(dirs)-1]); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, file := range s.originals() {
		text, err := os.ReadFile(file)
		info, statErr := os.Stat(file)
		if err = cmp.Or(err, statErr); err == nil { // The original may be closed to others because it has passwords.
			uid, gid := atomicfile.Owner(info)
			err = atomicfile.WriteAs(file+Former, text, info.Mode().Perm(), uid, gid)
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

// endNode removes a node's settings from Postfix on a manager that was a node before. They would relay all mail to the
// quorum IP, which is this server's own now.
func (s *server) endNode(ctx context.Context) error {
	if !s.spec.HasMailboxes {
		return nil
	}
	if relays, err := s.relays(ctx); err != nil || !relays {
		return err
	}
	if err := s.pause(ctx); err != nil { // it would refuse mail until it has all settings
		return err
	}
	if _, err := s.hold(ctx); err != nil {
		return err
	}
	if err := atomicfile.Write(s.promoted(), nil, 0o600); err != nil {
		return err
	}
	return s.dropNodeSettings(ctx)
}

// load has the programs use their new configuration. On a real server, it also starts them.
func (a *Applier) load(ctx context.Context, need reloads) (err error) {
	if a.Root == "" && (need.dovecot || need.postfix) {
		// A program that starts now needs no reload.
		if runs, _ := systemd.IsActive(ctx, "postfix.service"); !runs {
			need.postfix, need.restartPostfix = false, false
			err = systemd.Do(ctx, "start", "postfix.service") // its first start creates the directory for Dovecot's sockets
		}
		if runs, _ := systemd.IsActive(ctx, "dovecot.service"); !runs {
			need.dovecot, need.restartDovecot = false, false
		}
		if err == nil {
			err = systemd.KeepRunning(ctx, "dovecot.service", "postfix.service")
		}
		if err == nil && need.restartPostfix {
			need.postfix, err = false, systemd.Do(ctx, "restart", "postfix.service")
		}
		if err == nil && need.restartDovecot {
			need.dovecot, err = false, systemd.Do(ctx, "restart", "dovecot.service")
		}
		if err != nil {
			return fault.Hint(err, "journalctl -u dovecot -u postfix")
		}
	}
	if need.postfix {
		err = reloadPostfix(ctx, a.Root)
	}
	if need.dovecot {
		err = errors.Join(err, reloadDovecot(ctx, a.Root))
	}
	return err
}

// Remove implements converge.Applier. The mailboxes stay.
func (a *Applier) Remove(ctx context.Context, item converge.Item) error {
	p, spec := PlacesAt(a.Root), &Spec{}
	if err := item.Decode(spec); err != nil {
		return err
	}
	if err := p.releasePostfix(ctx, spec); err != nil {
		return err
	}
	if err := os.Rename(p.config()+Former, p.config()); err != nil && !errors.Is(err, fs.ErrNotExist) { // All of it is iwx's.
		return err
	}
	if err := errors.Join(reloadPostfix(ctx, a.Root), reloadDovecot(ctx, a.Root)); err != nil {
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
	if found, err := p.restoreSRS(); err != nil {
		return err
	} else if found && a.Root == "" && p.hasSRS() {
		if err := startSRS(ctx); err != nil {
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
