package stranded

import (
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"iwx/lib/mail/maildir"
)

// shellIn returns a function that runs a script in dir, and returns its output on one line.
func shellIn(t *testing.T, dir string) func(string) string {
	return func(script string) string {
		cmd := exec.Command("sh", "-ec", script)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
		return strings.Join(strings.Fields(string(out)), " ")
	}
}

// mergeIn merges dir/old into dir/new.
func mergeIn(t *testing.T, dir string) *Result { return mergeSince(t, dir, time.Time{}) }

func mergeSince(t *testing.T, dir string, copied time.Time) *Result {
	a, b := net.Pipe()
	defer a.Close()
	m := &Merger{Inventory: InventoryOf(dir), Root: dir + "/new", Kept: dir + "/kept", Shares: []string{"/srv"}, Mailboxes: "/mail", Exists: func(string, uint32) bool { return true }}
	go func() { m.Serve(b); b.Close() }()
	result, err := Send(t.Context(), a, dir+"/old", copied)
	if err != nil {
		t.Fatal(err)
	}
	return result
}

// TestMerge covers what the tools' scripts do not: a share that is a link, links in the way, odd names, repeated
// deliveries, and a second merge.
func TestMerge(t *testing.T) {
	dir := t.TempDir()
	sh := shellIn(t, dir)
	const deliver = `deliver() { mkdir -p $1/mail/d/ann/Maildir/new; printf 'Return-Path: <>\nReceived: by a with LMTP id %s\nReceived: by a id %s;\n\n' $2 $3 >$1/mail/d/ann/Maildir/new/2000000000.$2; }; `
	sh(deliver + `mkdir -p old/srv/a/up old/srv/b; deliver old first Q1; cp -a old new; mv old/srv disk; ln -s ../disk old/srv`)
	inventory, known := InventoryOf(dir), Keys{}
	first := maildir.Path("d/ann/Maildir/new/2000000000.first")
	header, _ := maildir.Header(dir + "/new/mail/" + string(first))
	known.AddMessage(first, header)
	if err := inventory.Begin(&Former{Name: "old", Since: time.Unix(1, 0)}, known); err != nil {
		t.Fatal(err)
	}
	if err := inventory.AddFiles(t.Context(), dir+"/new", []string{"/srv"}); err != nil {
		t.Fatal(err)
	}
	sh(deliver + `echo x | tee old/srv/a/up/file old/srv/a/setuid >"old/srv/a/$(printf '\377\n.')"; chmod 4755 old/srv/a/setuid; truncate -s 1T old/srv/a/sparse
		deliver old again Q1; deliver old second Q2; deliver old secondagain Q2
		rmdir new/srv/a/up; ln -s ../b new/srv/a/up; rm new/mail/d/ann/Maildir/new/*`)
	if r := mergeIn(t, dir); r.Messages != 1 || r.Files != 2 || len(r.Conflicts) != 2 {
		t.Errorf("%+v", r)
	}
	if got := sh(`ls new/srv/b new/mail/d/ann/Maildir/new; stat -c %a new/srv/a/setuid`); got != "new/mail/d/ann/Maildir/new: 2000000000.second new/srv/b: 755" {
		t.Error(got)
	}
	if _, err := os.Stat(dir + "/new/srv/a/\xff\n."); err != nil {
		t.Error(err)
	}
	sh(`rm old/srv/a/sparse new/srv/a/setuid new/mail/d/ann/Maildir/new/*`)
	if r := mergeIn(t, dir); r.Messages+r.Files+len(r.Conflicts) != 0 {
		t.Errorf("the second merge: %+v", r)
	}
}

// After a switchover, what the new manager has changed before its inventory is neither a conflict nor brought back.
func TestMergeAfterSwitchover(t *testing.T) {
	dir := t.TempDir()
	sh := shellIn(t, dir)
	sh(`mkdir -p old/srv/new/folder old/srv/cur old/mail; cd old/srv; echo a | tee new/message new/folder/inner index >mapped
		cd ../..; cp -a old new; echo unnoticed >old/srv/mapped; touch copied`)
	info, err := os.Stat(dir + "/copied")
	if err != nil {
		t.Fatal(err)
	}
	copied := changeTime(info).Add(time.Nanosecond)
	sh(`sleep 0.02; echo late >old/srv/late
		cd new/srv; mv new/message cur/message:2,S; rm -r new/folder; echo other >index`)
	inventory := InventoryOf(dir)
	if err := inventory.Begin(&Former{Name: "old", Since: copied.Add(-Margin), Replaced: copied, Planned: true}, nil); err != nil {
		t.Fatal(err)
	}
	if err := inventory.AddFiles(t.Context(), dir+"/new", []string{"/srv"}); err != nil {
		t.Fatal(err)
	}
	if r := mergeSince(t, dir, copied); r.Files != 2 || r.Conflicts != nil {
		t.Errorf("%+v", r)
	}
	if got := sh(`cd new/srv; find . -type f | sort; cat mapped`); got != "./cur/message:2,S ./index ./late ./mapped unnoticed" {
		t.Error(got)
	}
}
