package mailserver

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/mail"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// writeData writes the scripts, keys, tables and accounts, which Postfix, Dovecot and rspamd read again without a reload.
func (s *server) writeData(ctx context.Context, d *mail.Directory) error {
	postfix, err := host.LookupUser(ctx, "postfix")
	if err != nil {
		return err
	}
	if err := errors.Join(s.writeUserScript(postfix.UID), writeIfChanged(s.clusterCertificate(), string(s.identity.Certificate), 0o600)); err != nil {
		return err
	}
	for name, text := range s.patterns(d, postfix.UID) {
		if err := writeIfChanged(s.Table(name), text, 0o644); err != nil {
			return err
		}
	}
	if err := s.writeMilters(ctx); err != nil {
		return err
	}
	var grants string
	d.PostfixGrants, grants = s.readGrants(ctx, grantees(d))
	if err := writeIfChanged(s.staleGrants(), newAddressBook(d).staleGrants(), 0o600); err != nil {
		return err
	}
	if err := errors.Join(s.writeEndpoints(), writeIfChanged(s.Table("grants"), grants, 0o600)); err != nil {
		return err
	}
	if s.spec.HasMailboxes {
		if err := s.makeMailboxes(ctx); err != nil {
			return err
		}
		if err := atomicfile.MkdirAll(filepath.Dir(s.NodeList), 0o700); err != nil {
			return err
		}
		if err := writeIfChanged(s.NodeList, networks(s.spec.Nodes)+"\n", 0o600); err != nil {
			return err
		}
		if err := atomicfile.Write(s.QuotaScript(), []byte(s.quotaScript()), 0o755); err != nil {
			return err
		}
	}
	if s.filter {
		if err := errors.Join(s.writeKeys(ctx, d.Keys), s.writeSenders(ctx, d), s.makeSocketDirs(ctx)); err != nil {
			return err
		}
	}
	names, err := s.names(ctx)
	if err != nil {
		return err
	}
	for name, text := range s.Tables(d, s.spec, names, s.srs) {
		if err := s.writeTable(ctx, name, text); err != nil {
			return err
		}
	}
	_, group, err := host.LookupGroup(ctx, "dovecot")
	if err != nil {
		return err
	}
	was, _ := os.Stat(s.Accounts())
	if err := atomicfile.WriteAs(s.Accounts(), []byte(PasswordFile(d, s.spec, s.dovecot.New)), 0o640, 0, int(group)); err != nil {
		return err
	}
	// Dovecot reads the file again if its size or the second of its time has changed.
	now, err := os.Stat(s.Accounts())
	if err == nil && was != nil && now.ModTime().Unix() <= was.ModTime().Unix() {
		next := was.ModTime().Add(time.Second)
		err = os.Chtimes(s.Accounts(), next, next)
	}
	return errors.Join(err, s.writeSessions(ctx, d)) // last, so that it ends all sessions that began with the former accounts
}

// names returns the names for which mail is for the server's own users: its own, and those that the former
// main.cf lists.
func (s *server) names(ctx context.Context) ([]string, error) {
	values, err := s.originalValues(ctx, "mydestination")
	names := strings.FieldsFunc(strings.ToLower(s.Hostname+" "+values["mydestination"]), func(r rune) bool { return r == ' ' || r == ',' || r == '\n' })
	return slices.DeleteFunc(names, func(name string) bool { return strings.ContainsAny(name, ":/!{}[]$") }), err // tables, files and patterns
}

// makeMailboxes makes the directory of the mailboxes, which belong to the user mail.
func (s *server) makeMailboxes(ctx context.Context) error {
	owner, err := host.LookupUser(ctx, "mail")
	if err != nil {
		return err
	}
	if err := atomicfile.MkdirAll(s.Mailboxes, 0o700); err != nil {
		return err
	}
	if err := atomicfile.Permit(filepath.Dir(s.Mailboxes), 0o111); err != nil { // the user has to get there
		return err
	}
	return errors.Join(os.Chown(s.Mailboxes, int(owner.UID), int(owner.GID)), os.Chmod(s.Mailboxes, 0o700))
}

// writeTable writes a table of Postfix, which uses it from the next connection on. The table is made
// under another name: a process that has the former one open goes on reading that.
func (s *server) writeTable(ctx context.Context, name, text string) error {
	path := s.Table(name)
	if hasContent(path, text) {
		return nil
	}
	next, mode, group := path+".new", os.FileMode(0o600), uint32(0)
	if name == logins {
		var err error
		if _, group, err = host.LookupGroup(ctx, s.submitters); err != nil {
			return err
		}
		mode = 0o640
	}
	if err := os.WriteFile(next, []byte(text), mode); err != nil {
		return err
	}
	// While Berkeley DB creates a file, it has this name. If postmap was killed then, the next ones wait for it, and fail.
	if err := atomicfile.Remove(filepath.Join(filepath.Dir(path), "__db."+name+".new.db")); err != nil {
		return err
	}
	args := []string{"-c", s.Postfix, s.tables + ":" + next}
	if name == certificates {
		args = append([]string{"-F"}, args...) // the table gets the content of the files that it names
	}
	if _, err := command.Output(ctx, "postmap", args...); err != nil {
		return err
	}
	made, err := filepath.Glob(next + ".*") // .db or .lmdb
	for _, file := range made {
		err = errors.Join(err, os.Chmod(file, mode), os.Chown(file, 0, int(group)), os.Rename(file, path+strings.TrimPrefix(file, next)))
	}
	if err != nil {
		return err
	}
	return os.Rename(next, path) // the last: it says that the table is complete
}

// reloads says what the programs need in order to use a new configuration.
type reloads struct {
	dovecot, postfix               bool
	restartDovecot, restartPostfix bool
}

// replaceConfig replaces dovecot.conf, but only after Dovecot has accepted the new text.
func (s *server) replaceConfig(ctx context.Context, text string) error {
	next, err := atomicfile.Create(s.config(), 0o644) // It is in the same directory, so relative includes work.
	if err != nil {
		return err
	}
	defer next.Close()
	if _, err := next.Write([]byte(text)); err != nil {
		return err
	}
	if _, err := command.Output(ctx, "doveconf", "-n", "-c", next.Name()); err != nil {
		return cmp.Or(ctx.Err(), errors.New(strings.ReplaceAll(fault.Message(err), next.Name(), s.config())))
	}
	return next.Commit()
}

// configure writes Dovecot's configuration and sets the Postfix parameters that differ. If Dovecot rejects the new
// configuration, the former one stays.
func (s *server) configure(ctx context.Context, d *mail.Directory) (need reloads, err error) {
	was, err := os.ReadFile(s.config())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return need, err
	}
	if text := DovecotConf(s.Places, s.spec, s.dovecot); string(was) != text {
		// A reload neither adds protocols nor restarts anvil, which has the client limit.
		need.dovecot = true
		need.restartDovecot = setting(string(was), "protocols") != setting(text, "protocols") || setting(string(was), "default_client_limit") != setting(text, "default_client_limit")
		if err := s.replaceConfig(ctx, text); err != nil {
			return need, err
		}
		// A reload keeps the socket of Dovecot's own login penalty under its old name, see dovecotConf.
		dir, err := s.baseDir(ctx)
		if err == nil {
			err = atomicfile.Remove(filepath.Join(dir, "anvil-auth-penalty"))
		}
		if err != nil {
			return need, err
		}
	}
	if s.dovecot.Sieve && s.spec.HasMailboxes {
		err := errors.Join(s.writeScript(ctx, s.Rules(), rules(s.spec)+suspendedRule(d)), s.writeScript(ctx, s.JunkRule(), junkRule), s.writeLearning(ctx))
		if err != nil {
			return need, err
		}
	}
	list, err := s.changes(ctx)
	if err != nil {
		return need, err
	}
	for _, args := range list {
		need.postfix = true
		need.restartPostfix = need.restartPostfix || slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "inet_interfaces ") })
		if _, err := s.postconf(ctx, args...); err != nil {
			return need, err
		}
	}
	return need, nil
}

// setting returns the value of a top-level setting in dovecot.conf.
func setting(text, name string) string {
	_, text, _ = strings.Cut("\n"+text, "\n"+name+" =")
	value, _, _ := strings.Cut(text, "\n")
	return value
}

// hasContent reports whether a file exists and has exactly this content.
func hasContent(path, text string) bool {
	is, err := os.ReadFile(path)
	return err == nil && string(is) == text
}

// writeIfChanged writes a file unless it already has this content.
func writeIfChanged(path, text string, mode fs.FileMode) error {
	if hasContent(path, text) {
		return nil
	}
	return atomicfile.Write(path, []byte(text), mode)
}
