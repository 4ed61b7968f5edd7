package harness

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/lib/queue"
	sitelib "iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/host"
)

// earlier does what an earlier version did, which did not check the strength of certificates: it
// gives a site the certificate in FILE, and the site OTHER an alias, later.OTHER, in one entry for
// all nodes.
func earlier(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 4 {
		ts.Fatalf("usage: earlier ROOT FILE DOMAIN OTHER")
	}
	ctx := context.Background()
	pem, err := os.ReadFile(ts.MkAbs(args[1]))
	ts.Check(err)
	store, err := state.Open(ctx, host.At(ts.MkAbs(args[0])).State)
	ts.Check(err)
	defer store.Close()

	weak, err := store.SiteNamed(ctx, args[2])
	ts.Check(err)
	other, err := store.SiteNamed(ctx, args[3])
	ts.Check(err)
	digest := sitelib.PairDigest(pem)
	weak.VHost = strings.ReplaceAll(weak.VHost, weak.Certificate, digest)
	weak.Certificate = digest
	name := "ServerName " + other.Domain
	other.VHost = strings.ReplaceAll(other.VHost, name, name+"\n\tServerAlias later."+other.Domain)

	change := &state.SiteChange{WebServer: "apache2", Specs: []sitelib.Spec{weak.Spec, other.Spec}, Certificates: map[string][]byte{digest: pem}}
	text, err := json.Marshal(&sitelib.Order{WebServer: "apache2", Specs: change.Specs, WaitForReload: true})
	ts.Check(err)
	command := &queue.Command{Argv: []string{"iwx-site", "apply"}, Dir: "/", Umask: 0o022, Stdin: text, Rerun: true, Timeout: time.Minute, QueuedAt: time.Now(), QueuedBy: "root"}
	body, err := command.Encode()
	ts.Check(err)
	change.Drafts = []state.Draft{{Kind: queue.KindCommand, Targets: queue.Targets{Scope: queue.ScopeBaseline}, Body: body}}
	_, err = store.ChangeSites(ctx, change)
	ts.Check(err)
}

// FormerHomes changes the sites of a manager to those of the previous version, in which the
// directory of a site belonged to its user and was the home.
func FormerHomes(root string) error {
	store, err := state.Open(context.Background(), host.At(root).State)
	if err != nil {
		return err
	}
	defer store.Close()
	here, err := store.SitesHere(context.Background())
	if err != nil {
		return err
	}
	passwd := filepath.Join(root, "etc/passwd")
	text, err := os.ReadFile(passwd)
	change := state.SiteChange{}
	for i := range here {
		spec := here[i].Spec
		dir, uid := filepath.Join(root, spec.Dir), int(spec.UID)
		err = errors.Join(err, os.RemoveAll(dir+"/home"), os.RemoveAll(dir+"/notes"), os.WriteFile(dir+"/notes", []byte("note"), 0o644),
			os.WriteFile(dir+"/public_html/index.html", []byte("hello"), 0o644), os.Chown(dir+"/notes", uid, uid),
			os.Chown(dir+"/public_html/index.html", uid, uid), os.Chown(dir, uid, 33), os.Chmod(dir, 0o710))
		text = bytes.ReplaceAll(text, []byte(":"+spec.Dir+"/home:"), []byte(":"+spec.Dir+":"))
		spec.Home = spec.Dir
		change.Specs, change.WebServer = append(change.Specs, spec), here[i].WebServer
	}
	if err := errors.Join(err, os.WriteFile(passwd, text, 0o644)); err != nil {
		return err
	}
	_, err = store.ChangeSites(context.Background(), &change)
	return err
}
