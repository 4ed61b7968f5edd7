package mailserver

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"iwx/lib/converge"
	"iwx/lib/mail"
	"iwx/lib/mail/mailitem"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/testenv"
)

// roleChanger gives one server the mail settings of different roles.
type roleChanger struct {
	*Applier
	Places
	t    *testing.T
	item converge.Item
}

func newRoleChanger(t *testing.T) *roleChanger {
	testenv.NeedRoot(t)
	testenv.Need(t, "dovecot", "postfix", "postmap", "openssl")
	root := t.TempDir()
	r := &roleChanger{t: t, Places: PlacesAt(root)}
	r.Applier = &Applier{Root: root, Directory: func(context.Context) (*mail.Directory, error) { return directory(), nil }}
	r.write(r.config(), testenv.DovecotConfig("protocols = imap\n"))
	r.write(r.Postfix+"/main.cf", "compatibility_level = 3.6\nmyhostname = host.example\nqueue_directory = "+root+"/spool\ndata_directory = "+root+"/data\n")
	r.write(r.Postfix+"/master.cf", "smtp inet n - n - - smtpd\n")
	r.write(root+"/data/keep", "")
	queue(t, root, "deferred/5/5B1F2A3C")
	return r
}

func (r *roleChanger) write(path, text string) {
	r.t.Helper()
	if err := atomicfile.WriteWithDir(path, []byte(text), 0o644); err != nil {
		r.t.Fatal(err)
	}
}

// become applies a spec. As in a cluster, a manager gives up its item before it becomes a node.
func (r *roleChanger) become(spec *Spec) {
	r.t.Helper()
	if was := converge.SpecOf[Spec]([]converge.Item{r.item}, mailitem.Kind); was.HasMailboxes && !spec.HasMailboxes {
		r.leave()
	}
	var err error
	r.item, err = converge.Make(mailitem.Kind, "cluster", spec)
	if err != nil {
		r.t.Fatal(err)
	}
	if err := r.Apply(r.t.Context(), r.item); err != nil {
		r.t.Fatal(err)
	}
	if change, err := r.Check(r.t.Context(), r.item); change != "" || err != nil {
		r.t.Errorf("left to do: %q, %v", change, err)
	}
}

func (r *roleChanger) leave() {
	r.t.Helper()
	if err := r.Remove(r.t.Context(), r.item); err != nil {
		r.t.Fatal(err)
	}
}

func (r *roleChanger) run(args ...string) string {
	r.t.Helper()
	out, err := r.postconf(r.t.Context(), args...)
	if err != nil {
		r.t.Fatal(err)
	}
	return out
}

// settings returns all of main.cf and master.cf, in an order that does not depend on their history.
func (r *roleChanger) settings() string {
	lines := strings.Split(r.run("-n")+"\n"+r.run("-M"), "\n")
	slices.Sort(lines)
	return strings.ReplaceAll(strings.Join(lines, "\n"), strictMilter, milter)
}

// TestRolesKeepOtherSettings: what the administrator sets at any time is there in each role, and after iwx has left.
func TestRolesKeepOtherSettings(t *testing.T) {
	r := newRoleChanger(t)
	r.become(node())
	r.run("-e", "smtpd_helo_required = yes", "relayhost = [smart.example]:587", "virtual_transport = own")
	r.run("-e", "smtpd_milters = inet:127.0.0.1:8891")
	r.run("-M", "own/unix=own unix - - n - - smtp")
	r.become(node())
	asNode := r.settings()
	if relay := r.run("-h", "relayhost"); relay != node().relayhost() {
		t.Errorf("a node relays to %s", relay)
	}

	r.become(manager())
	asManager := r.settings()
	for _, want := range []string{"smtpd_helo_required = yes\n", "relayhost = [smart.example]:587\n", "smtpd_milters = inet:127.0.0.1:8891", "\nown "} {
		if !strings.Contains(asManager, want) {
			t.Errorf("the manager lacks %q:\n%s", want, asManager)
		}
	}
	r.become(node())
	if is := r.settings(); is != asNode {
		t.Errorf("as a node again:\n%s\nwas:\n%s", is, asNode)
	}
	r.become(manager())
	if is := r.settings(); is != asManager {
		t.Errorf("as the manager again:\n%s\nwas:\n%s", is, asManager)
	}

	r.run("-e", "body_checks = regexp:/etc/none")
	want := map[string]string{"smtpd_helo_required": "yes", "relayhost": "[smart.example]:587", "body_checks": "regexp:/etc/none"}
	if is := ReadCustom(r.Root, true).Postfix; !maps.Equal(is, want) {
		t.Errorf("the manager's own rules: %q", is)
	}
	r.become(node())
	if is := ReadCustom(r.Root, false).Postfix; !maps.Equal(is, want) {
		t.Errorf("a node's own rules: %q", is)
	}

	r.leave()
	r.leave()
	const left = "body_checks = regexp:/etc/none\ncompatibility_level = 3.6\nconfig_directory = ROOT/etc/postfix\ndata_directory = ROOT/data\n" +
		"myhostname = host.example\nqueue_directory = ROOT/spool\nrelayhost = [smart.example]:587\nsmtpd_helo_required = yes\n" +
		"smtpd_milters = inet:127.0.0.1:8891\nvirtual_transport = own"
	if is := strings.ReplaceAll(r.run("-n"), r.Root, "ROOT"); is != left {
		t.Errorf("main.cf without iwx:\n%s", is)
	}
	if is := strings.Join(strings.Fields(r.run("-M")), " "); is != "smtp inet n - n - - smtpd own unix - - n - - smtp" {
		t.Errorf("master.cf without iwx: %s", is)
	}
}

// TestTrainingMoves: a new manager gets the databases of the last one, and never goes back to older ones of its own.
func TestTrainingMoves(t *testing.T) {
	testenv.Need(t, "rspamd")
	first, second := newRoleChanger(t), newRoleChanger(t)
	const spam, log = "bayes.spam.sqlite", "bayes.spam.sqlite-wal"
	handOver := func(from, to *roleChanger) {
		t.Helper()
		if err := SaveTraining(from.Root); err != nil {
			t.Fatal(err)
		}
		if stamp, _ := from.trainingStamp(); stamp != from.archivedStamp() {
			t.Errorf("the archive would be written again: its stamp is %q", from.archivedStamp())
		}
		from.become(node())
		if err := atomicfile.MkdirAll(to.Mailboxes, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(from.trainingArchive(), to.trainingArchive()); err != nil {
			t.Fatal(err)
		}
		to.become(manager())
	}
	first.become(manager())
	second.become(node())
	first.write(first.inDatabaseDir(spam), "January")
	first.write(first.inDatabaseDir(log), "its last day")
	handOver(first, second)
	if !hasContent(second.inDatabaseDir(spam), "January") || !hasContent(second.inDatabaseDir(log), "its last day") {
		t.Error("the training has not moved")
	}
	if err := SaveTraining(first.Root); err != nil || atomicfile.Exists(first.trainingArchive()) {
		t.Errorf("a node has saved its outdated training: %v", err)
	}

	second.write(second.inDatabaseDir(spam), "February")
	if err := os.Remove(second.inDatabaseDir(log)); err != nil {
		t.Fatal(err)
	}
	handOver(second, first)
	if !hasContent(first.inDatabaseDir(spam), "February") || atomicfile.Exists(first.inDatabaseDir(log)) {
		t.Error("the older training has returned")
	}

	// This is a manager that an earlier version has left with years of training.
	years := strings.Repeat("many years", 10000)
	second.write(second.inDatabaseDir(spam), years)
	if err := os.Remove(second.trainingState()); err != nil {
		t.Fatal(err)
	}
	handOver(first, second)
	if !hasContent(second.inDatabaseDir(spam), years) {
		t.Error("training that had never been saved is lost")
	}
}

func TestAliases(t *testing.T) {
	read := func(text string) map[string]string {
		root := t.TempDir()
		if err := atomicfile.WriteWithDir(filepath.Join(root, "etc/aliases"), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		return ReadCustom(root, false).Aliases
	}
	manager := read("# root: nobody\npostmaster:    root\nabuse: root,\n\tlegal@example.net\nroot: ops@example.net\nwww: :include:/etc/www\n")
	standby := read("Abuse: root, legal@example.net\npostmaster: root\nwww: root\nown: root\n")
	if is := Differing(manager, standby); !slices.Equal(is, []string{"root", "www"}) {
		t.Errorf("differing: %q", is)
	}
}
