package storage

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"iwx/lib/converge"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
)

// pid1 is a systemd that mounts by writing a line into a mountinfo file.
type pid1 struct {
	dir, info  string
	dead       bool   // the NFS server does not answer
	busy       bool   // a process uses the mount
	forgot     bool   // the NFS server no longer knows its file handles
	unexported bool   // nor can the share be mounted again
	state      string // of the NFS server
	lazy       int    // mounts that were detached
	requests   int    // stops that are still to be cancelled, each by a request that needs the share
	onMount    func() // called when the mount unit starts
	calls      []string
}

// systemctl implements Systemctl.
func (p *pid1) systemctl(_ context.Context, verb string, units ...string) error {
	if verb == "is-active" {
		if p.state != "active" {
			return errors.New(p.state)
		}
		return nil
	}
	p.calls = append(p.calls, strings.Join(append([]string{verb}, units...), " "))
	wants := filepath.Join(p.dir, "remote-fs.target.wants")
	switch verb {
	case "enable":
		if err := os.MkdirAll(wants, 0o755); err != nil {
			return err
		}
		if err := os.Symlink("x", filepath.Join(wants, units[0])); !errors.Is(err, os.ErrExist) {
			return err
		}
	case "disable --no-reload":
		return os.Remove(filepath.Join(wants, units[0]))
	case "start":
		return p.start(units[0])
	case "stop", "stop --no-block":
		return p.stop(units[0])
	}
	return nil
}

func (p *pid1) start(unit string) error {
	if !strings.HasSuffix(unit, ".mount") {
		return nil
	}
	if p.onMount != nil {
		p.onMount()
	}
	if p.dead {
		return errors.New("job timeout")
	}
	text, err := os.ReadFile(filepath.Join(p.dir, unit))
	if err != nil {
		return err
	}
	unitText := string(text)
	value := func(key string) string {
		_, rest, _ := strings.Cut(unitText, "\n"+key+"=")
		line, _, _ := strings.Cut(rest, "\n")
		return line
	}
	return os.WriteFile(p.info, []byte("9 1 0:1 / "+value("Where")+" rw - nfs4 "+value("What")+" rw\n"), 0o600)
}

func (p *pid1) stop(unit string) error {
	if p.requests > 0 {
		p.requests--
		return nil
	}
	if info, err := os.ReadFile(p.info); len(info) == 0 {
		return err
	}
	if text, err := os.ReadFile(filepath.Join(p.dir, unit)); err == nil && strings.Contains(string(text), "LazyUnmount=yes") {
		p.lazy++
	}
	if p.busy {
		return errors.New("job failed")
	}
	return os.WriteFile(p.info, nil, 0o600)
}

func (p *pid1) health() converge.MountHealth {
	switch {
	case p.dead:
		return converge.MountHealth{State: converge.MountHung}
	case p.forgot:
		return converge.MountHealth{State: converge.MountMissing, Error: "stat: cannot read file system information for '/srv/iwx': Stale file handle"}
	}
	return converge.MountHealth{State: converge.MountOK}
}

// mounter returns an applier below a directory, and its systemd.
func mounter(t *testing.T) (*Mounter, *pid1) {
	p := &pid1{dir: t.TempDir(), info: write(t, "mountinfo", "")}
	return &Mounter{
		UnitDir: p.dir, KeyDir: t.TempDir(), Mountinfo: p.info, Systemctl: p.systemctl,
		SourcePorts: sourceRange(t, "", ""), Services: []uint16{80, 587, 993, 995}, Client: testClient(t, "machine", ""),
		Try: func(context.Context, Mount) error {
			if p.dead || p.unexported {
				return errors.New("Connection refused")
			}
			return nil
		},
		Health: func(context.Context, Mount) converge.MountHealth { return p.health() },
	}, p
}

func item(t *testing.T, server, at string) converge.Item {
	t.Helper()
	i, err := Mount{Path: at, Source: Source(server, "/srv/iwx")}.Item()
	if err != nil {
		t.Fatal(err)
	}
	return i
}

func check(t *testing.T, a converge.Applier, i converge.Item, want string) {
	t.Helper()
	if change, err := a.Check(t.Context(), i); err != nil || change != want {
		t.Errorf("check: %q, %v; want %q", change, err, want)
	}
}

func TestMountComesAndGoes(t *testing.T) {
	m, p := mounter(t)
	at := filepath.Join(t.TempDir(), "iwx")
	i := item(t, "192.0.2.10", at)
	check(t, m, i, "mount 192.0.2.10:/srv/iwx at "+at)
	for range 2 { // the second time, nothing changes
		if err := m.Apply(t.Context(), i); err != nil {
			t.Fatal(err)
		}
		check(t, m, i, "")
	}
	// The manager's address changes.
	moved := item(t, "192.0.2.99", at)
	check(t, m, moved, "mount 192.0.2.99:/srv/iwx at "+at)
	if err := m.Apply(t.Context(), moved); err != nil {
		t.Fatal(err)
	}
	check(t, m, moved, "")
	for range 2 {
		if err := m.Remove(t.Context(), moved); err != nil {
			t.Fatal(err)
		}
	}
	left, err := filepath.Glob(filepath.Join(p.dir, "*mount"))
	if _, stat := os.Stat(at); err != nil || len(left) > 0 || !os.IsNotExist(stat) {
		t.Errorf("left: %v, %v, %v", left, stat, err)
	}
}

// TestUnitsOfAnotherVersion: neighbouring versions of iwx recognize each other's units, so an
// upgrade or a downgrade can change and remove them.
func TestUnitsOfAnotherVersion(t *testing.T) {
	const head = "# Written by iwx-queued for the shared storage, see iwx(7). iwx-cluster-setup reset\n# removes it; what is changed here is changed back.\n"
	m, p := mounter(t)
	at := filepath.Join(t.TempDir(), "iwx")
	i := item(t, "192.0.2.10", at)
	if err := m.Apply(t.Context(), i); err != nil {
		t.Fatal(err)
	}
	for _, suffix := range []string{"mount", "automount"} {
		name := filepath.Join(p.dir, UnitName(at, suffix))
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		_, body, _ := strings.Cut(string(text), "\n\n")
		if err := os.WriteFile(name, []byte(head+"\n"+strings.ReplaceAll(body, "StartLimitIntervalSec=0\n", "")), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	check(t, m, i, "mount 192.0.2.10:/srv/iwx at "+at)
	if err := m.Apply(t.Context(), i); err != nil {
		t.Fatal(err)
	}
	check(t, m, i, "")
	if text, err := os.ReadFile(filepath.Join(p.dir, UnitName(at, "mount"))); !strings.HasPrefix(string(text), head) {
		t.Errorf("an older version takes it for an administrator's: %v\n%s", err, text)
	}
	if err := m.Remove(t.Context(), i); err != nil {
		t.Fatal(err)
	}
	if left, err := filepath.Glob(filepath.Join(p.dir, "*.*mount")); err != nil || left != nil {
		t.Errorf("left: %v, %v", left, err)
	}
}

func TestMountPointThatWasThereStays(t *testing.T) {
	m, _ := mounter(t)
	at := t.TempDir()
	if err := os.Mkdir(filepath.Join(at, "home"), 0o755); err != nil { // it hides no file
		t.Fatal(err)
	}
	i := item(t, "192.0.2.10", at)
	if err := m.Apply(t.Context(), i); err != nil {
		t.Fatal(err)
	}
	if err := m.Remove(t.Context(), i); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(at); err != nil {
		t.Error(err)
	}
}

// TestMountObstacles: a mount point in use is reported, and does not change.
func TestMountObstacles(t *testing.T) {
	tests := []struct {
		name  string
		block func(m *Mounter, at string) error
		want  string
	}{
		{"files", func(_ *Mounter, at string) error { return os.WriteFile(filepath.Join(at, "mine"), nil, 0o600) }, "is not empty"},
		{"another mount", func(m *Mounter, at string) error {
			return os.WriteFile(m.Mountinfo, []byte("9 1 8:1 / "+at+" rw - ext4 /dev/vdb rw\n"), 0o600)
		}, "/dev/vdb (ext4) is mounted at "},
		{"a unit of somebody else's", func(m *Mounter, at string) error {
			return os.WriteFile(filepath.Join(m.UnitDir, UnitName(at, "mount")), []byte("[Mount]\n"), 0o600)
		}, "was not created by iwx"},
	}
	for _, tt := range tests {
		m, p := mounter(t)
		at := t.TempDir()
		if err := tt.block(m, at); err != nil {
			t.Fatal(err)
		}
		i := item(t, "192.0.2.10", at)
		_, err := m.Check(t.Context(), i)
		if err2 := m.Apply(t.Context(), i); err == nil || err2 == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v, %v", tt.name, err, err2)
		}
		if err := m.Remove(t.Context(), i); err != nil || p.calls != nil {
			t.Errorf("%s: touched: %v, %v", tt.name, p.calls, err)
		}
	}
}

// TestForeignMount: an administrator's own mount of the same share counts as ok.
func TestForeignMount(t *testing.T) {
	m, p := mounter(t)
	at := t.TempDir()
	if err := os.WriteFile(m.Mountinfo, []byte("9 1 0:1 / "+at+" rw - nfs4 192.0.2.10:/srv/iwx rw\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := m.Client.setIdentifier(nil); err != nil {
		t.Fatal(err)
	}
	i := item(t, "192.0.2.10", at)
	check(t, m, i, "")
	if err := m.Remove(t.Context(), i); err != nil || p.calls != nil {
		t.Errorf("touched: %v, %v", p.calls, err)
	}
}

func TestMountFails(t *testing.T) {
	m, p := mounter(t)
	p.dead = true
	at := filepath.Join(t.TempDir(), "iwx")
	i := item(t, "192.0.2.10", at)
	if err := m.Apply(t.Context(), i); err == nil || err.Error() != "mount 192.0.2.10:/srv/iwx: Connection refused" {
		t.Errorf("got %v", err)
	}
	if !slices.Contains(p.calls, "start "+UnitName(at, "automount")) {
		t.Errorf("no automount: %v", p.calls)
	}
	check(t, m, i, "mount 192.0.2.10:/srv/iwx at "+at)
}

func TestMountInUse(t *testing.T) {
	m, p := mounter(t)
	at := filepath.Join(t.TempDir(), "iwx")
	i := item(t, "192.0.2.10", at)
	if err := m.Apply(t.Context(), i); err != nil {
		t.Fatal(err)
	}
	p.busy = true
	if err := m.Remove(t.Context(), i); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("got %v", err)
	}
	check(t, m, i, "")
	// A mount whose server does not answer is detached.
	p.busy, p.dead = false, true
	if err := m.Remove(t.Context(), i); err != nil {
		t.Error(err)
	}
}

// TestServerOnAnotherDisk: if the NFS server was restored on another disk, the share is mounted
// again, as soon as that works, even if it is in use.
func TestServerOnAnotherDisk(t *testing.T) {
	m, p := mounter(t)
	at := filepath.Join(t.TempDir(), "iwx")
	i := item(t, "192.0.2.10", at)
	if err := m.Apply(t.Context(), i); err != nil {
		t.Fatal(err)
	}
	p.forgot, p.unexported = true, true
	check(t, m, i, "")
	p.unexported, p.calls = false, nil
	check(t, m, i, "remount 192.0.2.10:/srv/iwx at "+at+": its file handle is stale")
	if err := m.Apply(t.Context(), i); err != nil {
		t.Fatal(err)
	}
	stop := slices.Index(p.calls, "kill "+UnitName(at, "mount"))
	start := slices.Index(p.calls, "start "+UnitName(at, "mount"))
	if stop < 0 || start < stop || p.lazy != 1 {
		t.Errorf("%v, detached %d times", p.calls, p.lazy)
	}
	p.forgot = false
	check(t, m, i, "")
}

// TestRequestsDoNotKeepStaleMount: a stale share is replaced in one attempt, although visitors keep asking for it.
func TestRequestsDoNotKeepStaleMount(t *testing.T) {
	m, p := mounter(t)
	i := item(t, "192.0.2.10", filepath.Join(t.TempDir(), "iwx"))
	if err := m.Apply(t.Context(), i); err != nil {
		t.Fatal(err)
	}
	p.forgot = true
	p.requests = 2
	if err := m.Apply(t.Context(), i); err != nil {
		t.Fatal(err)
	}
	if p.lazy != 1 {
		t.Errorf("%v, detached %d times", p.calls, p.lazy)
	}
}

func exporter(t *testing.T) (*Exporter, *pid1) {
	dir := t.TempDir()
	p := &pid1{dir: t.TempDir()}
	e := &Exporter{File: filepath.Join(dir, "exports.d", "iwx.exports"), Table: filepath.Join(dir, "etab"), Systemctl: p.systemctl}
	e.IsEnabled = func() bool { return slices.Contains(p.calls, "enable "+ServerUnit) }
	e.Command = func(_ context.Context, name string, args ...string) ([]byte, error) {
		p.calls = append(p.calls, name+" "+strings.Join(args, " "))
		text, err := atomicfile.ReadText(e.File)
		table := ""
		for path, line := range parseExports(text).lines {
			for _, client := range strings.Fields(line)[2:] {
				table += path + "\t" + client + "(rw)\n"
			}
		}
		return nil, errors.Join(err, os.WriteFile(e.Table, []byte(table), 0o600))
	}
	return e, p
}

func export(t *testing.T, path string, clients ...string) converge.Item {
	t.Helper()
	i, err := ExportItem("0123456789abcdef", path, addrs(clients...), false)
	if err != nil {
		t.Fatal(err)
	}
	return i
}

func TestExportFollowsTheNodes(t *testing.T) {
	e, p := exporter(t)
	a, b := t.TempDir(), t.TempDir()
	other := export(t, b, "192.0.2.11")
	if err := e.Apply(t.Context(), other); err != nil {
		t.Fatal(err)
	}
	for _, clients := range [][]string{{"192.0.2.11"}, {"192.0.2.11", "192.0.2.12"}, {"192.0.2.12"}, nil} {
		i := export(t, a, clients...)
		if change, err := e.Check(t.Context(), i); err != nil || change == "" {
			t.Errorf("%v: %q, %v", clients, change, err)
		}
		if err := e.Apply(t.Context(), i); err != nil {
			t.Fatal(err)
		}
		check(t, e, i, "")
		check(t, e, other, "")
	}
	if !slices.Contains(p.calls, "start "+ServerUnit) {
		t.Errorf("the server was not started: %v", p.calls)
	}
	for _, i := range []converge.Item{export(t, a), other} {
		if err := e.Remove(t.Context(), i); err != nil {
			t.Fatal(err)
		}
	}
	if !atomicfile.IsMissing(e.File) || atomicfile.IsMissing(a) {
		t.Errorf("the file is still there, or the share is not")
	}
}

// TestExportOutOfForce: exports that somebody has removed are made again.
func TestExportOutOfForce(t *testing.T) {
	e, p := exporter(t)
	i := export(t, t.TempDir(), "192.0.2.11")
	if err := e.Apply(t.Context(), i); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(e.Table, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	p.state = "active"
	check(t, e, i, "export "+i.Name+" to 192.0.2.11")
	p.state = "inactive" // an administrator has stopped it, so its table is empty
	check(t, e, i, "")
}

// TestRunningServerIsEnabled: the nodes must not lose the share at the manager's next boot.
func TestRunningServerIsEnabled(t *testing.T) {
	e, p := exporter(t)
	p.state = "active"
	i := export(t, t.TempDir(), "192.0.2.11")
	for range 2 {
		if err := e.Apply(t.Context(), i); err != nil {
			t.Fatal(err)
		}
		check(t, e, i, "")
		p.calls = nil // Somebody has disabled it.
		check(t, e, i, "start the NFS server at boot")
	}
}

func TestExportOfNothing(t *testing.T) {
	e, p := exporter(t)
	i := export(t, filepath.Join(t.TempDir(), "none"), "192.0.2.11")
	_, err := e.Check(t.Context(), i)
	if err2 := e.Apply(t.Context(), i); err == nil || err2 == nil || !strings.HasSuffix(err.Error(), "does not exist") || p.calls != nil {
		t.Errorf("%v, %v, %v", err, err2, p.calls)
	}
}

// TestViews: Apache's view of a dead share is detached with it, but no mount that would not come back by itself.
func TestViews(t *testing.T) {
	all := host.ParseMounts(`32 27 0:26 / /run/iwx-sites/srv/iwx/home rw - autofs systemd-1 rw
50 32 0:35 / /run/iwx-sites/srv/iwx/home rw - nfs4 10.0.0.1:/srv/iwx/home rw
51 20 0:35 / /mnt/by-hand rw - nfs4 10.0.0.1:/srv/iwx/home rw
52 20 0:27 / /srv/iwx-2 rw - autofs systemd-1 rw
53 52 0:36 / /srv/iwx-2 rw - nfs4 10.0.0.1:/srv/iwx-2 rw
54 27 0:28 / /run/iwx-sites/srv/iwx-2 rw - autofs systemd-1 rw
55 54 0:36 / /run/iwx-sites/srv/iwx-2 rw - nfs4 10.0.0.1:/srv/iwx-2 rw
`)
	if got := views(all, "10.0.0.1:/srv/iwx", "/srv/iwx"); !slices.Equal(got, []string{"/run/iwx-sites/srv/iwx/home"}) {
		t.Errorf("the views are %q", got)
	}
	if got := views(all, "10.0.0.1:/srv/iwx-2", "/srv/iwx-2"); !slices.Equal(got, []string{"/run/iwx-sites/srv/iwx-2"}) {
		t.Errorf("with the sites directly in the share, the views are %q", got)
	}
}

// TestFetchedKey checks that the standby accepts only the key that its profile names, and fetches it only once.
func TestFetchedKey(t *testing.T) {
	m, _ := mounter(t)
	at := filepath.Join(t.TempDir(), "iwx")
	i, _ := Mount{Path: at, Source: "mon:/iwx", Ceph: CephKey{Name: "manager"}, ManagerKey: keyDigest("right")}.Item()
	for _, c := range []struct{ sent, saved string }{{"forged", ""}, {"right", "right"}, {"not asked for", "right"}} {
		m.FetchKey = func(context.Context) (string, error) { return c.sent, nil }
		err := m.Apply(t.Context(), i)
		if saved, _ := atomicfile.ReadText(filepath.Join(m.KeyDir, UnitName(at, "secret"))); saved != c.saved || (err != nil) != (saved == "") {
			t.Errorf("%s: saved %q, %v", c.sent, saved, err)
		}
	}
}

// TestRemountedByVisitor checks that a new mount, which the automount has made meanwhile, does not count as the old one.
func TestRemountedByVisitor(t *testing.T) {
	m, p := mounter(t)
	i := item(t, "192.0.2.10", filepath.Join(t.TempDir(), "iwx"))
	if err := m.Apply(t.Context(), i); err != nil {
		t.Fatal(err)
	}
	p.forgot = true
	m.Systemctl = func(ctx context.Context, verb string, units ...string) error {
		if verb == "stop" {
			p.forgot, verb = false, "start"
		}
		return p.systemctl(ctx, verb, units...)
	}
	if err := m.Apply(t.Context(), i); err != nil {
		t.Fatal(err)
	}
	check(t, m, i, "")
}

// TestViewsOfAnInterruptedMount checks that local views are dropped even if the share was mounted after Apply had
// ended, as when a new profile cancels it while systemd mounts.
func TestViewsOfAnInterruptedMount(t *testing.T) {
	m, p := mounter(t)
	at := filepath.Join(t.TempDir(), "iwx")
	i := item(t, "192.0.2.10", at)
	change := "unmount /view"
	m.CheckViews = func(host.Mounts, string) (string, error) { return change, nil }
	m.RestoreViews = func(context.Context, string) error { return errors.New("not permitted") }
	m.Systemctl = func(ctx context.Context, verb string, units ...string) error {
		err := p.systemctl(ctx, verb, units...)
		if verb == "start" && units[0] == UnitName(at, "mount") {
			return context.Canceled
		}
		return err
	}
	if err := m.Apply(t.Context(), i); !errors.Is(err, context.Canceled) {
		t.Fatalf("the interrupted call returned %v", err)
	}
	m.Systemctl = p.systemctl
	check(t, m, i, "unmount /view")

	if err := m.Apply(t.Context(), i); err == nil || err.Error() != "not permitted" {
		t.Errorf("with a view that stays: %v", err)
	}
	m.RestoreViews = func(context.Context, string) error { change = ""; return nil }
	if err := m.Apply(t.Context(), i); err != nil {
		t.Fatal(err)
	}
	check(t, m, i, "")
}
