package upkeep

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/database"
	"iwx/lib/desired"
	"iwx/lib/lb/health"
	"iwx/lib/lb/pulse"
	"iwx/lib/local"
	"iwx/lib/site/selftest"
	"iwx/lib/site/siteitem"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// SelfTester repeats this server's self-test.
type SelfTester struct {
	Server *local.Server
	Log    *slog.Logger
	Keeper *converge.Keeper
	Mounts func() []converge.MountHealth

	latest      atomic.Pointer[health.SelfTest]
	unpublished atomic.Pointer[string] // on the manager: why the page lacks its settings

	tester    *selftest.Tester
	tested    string // the directory of the page in the last test
	graceEnds time.Time
}

// Latest returns the last result, or nil if there is none.
func (t *SelfTester) Latest() *health.SelfTest { return t.latest.Load() }

// settingUp is how long the failures of a new self-test are not reported: the manager may not have published its page yet.
const settingUp = 10 * time.Second

// Check runs the self-test once, and saves the result for the status and for iwx-lb daemon.
func (t *SelfTester) Check(ctx context.Context) error {
	spec := t.spec()
	if t.tester == nil {
		t.begin(spec)
	}
	if spec.Dir != t.tested {
		t.tested, t.graceEnds = spec.Dir, t.Server.Now().Add(settingUp)
	}
	result := t.tester.Test(ctx, spec)
	if why := t.unpublished.Load(); why != nil && result != nil {
		result.Steps = append(result.Steps, health.Step{Part: "setup", Error: *why, Excused: true})
	}
	if !result.Fails() {
		t.graceEnds = time.Time{}
	}
	if ctx.Err() == nil && !t.Server.Now().Before(t.graceEnds) {
		t.save(result)
	}
	return nil
}

// begin takes over the result of the previous daemon.
func (t *SelfTester) begin(spec siteitem.SelfTest) {
	t.tester = &selftest.Tester{Paths: t.Server.Paths, Now: t.Server.Now, Storage: func() error {
		if m := converge.WorstMount(t.Mounts()); m != nil && m.State == converge.MountHung {
			return fmt.Errorf("%s is %s", m.Path, m.State)
		}
		return nil
	}}
	first := pulse.SavedSelfTest(t.Server.Paths)
	if first == nil && spec != (siteitem.SelfTest{}) {
		first = &health.SelfTest{Pending: true}
	}
	t.save(first)
	t.tested = spec.Dir
}

// spec returns what this server tests. The web is left out until the web server has the page's virtual host.
func (t *SelfTester) spec() siteitem.SelfTest {
	items := t.Keeper.Desired()
	spec := siteitem.SelfTestOf(items)
	unapplied := t.Keeper.Status().Unapplied(items, func(kind string) bool { return kind == siteitem.KindClientAddress })
	if slices.ContainsFunc(unapplied, func(r converge.Result) bool { return r.Name == siteitem.NameSelfTest }) {
		spec.Dir = ""
	}
	return spec
}

// save makes a result the latest one, and logs what has changed.
func (t *SelfTester) save(result *health.SelfTest) {
	before := t.latest.Swap(result)
	if result == nil {
		_ = atomicfile.Remove(t.Server.SelfTest) // Otherwise it expires.
		return
	}
	for _, s := range result.Steps {
		if s.Error != "" && (before == nil || !slices.Contains(before.Steps, s)) {
			t.Log.Warn("the self-test fails", "part", s.Part, "error", s.Error)
		}
	}
	if before.Fails() && !result.Fails() {
		t.Log.Info("the self-test passes again")
	}
	if !reflect.DeepEqual(before, result) || unix.Utimes(t.Server.SelfTest, nil) != nil {
		_ = atomicfile.WriteJSON(t.Server.SelfTest, result) // The status reports a full disk.
	}
}

// SelfTestPage keeps the self-test's page on the share, and its account in the database, while they are needed.
type SelfTestPage struct {
	Server    *local.Server
	Tester    *SelfTester             // the manager's own
	Cluster   func() *desired.Cluster // nil while unknown
	Members   func() []cluster.Registration
	Switching func() bool

	inputs, dir string // of the last attempt
	tried       time.Time
	retry       bool
}

// Update publishes the page when the settings or the members have changed. Otherwise it does so once a minute, and more
// often while the manager's own test fails.
func (p *SelfTestPage) Update(ctx context.Context) error {
	known := p.Cluster()
	if known == nil {
		return nil
	}
	here, dir := p.Server.Latest(), known.SelfTestDir()
	addresses := lists.Map(p.Members(), func(n cluster.Registration) string { return n.Address.String() })
	wanted := fmt.Sprint(dir, here.Config.Database, here.Config.PHP, addresses)
	failing := p.Tester.Latest().Fails() || p.retry
	if dir == "" {
		p.Tester.unpublished.Store(nil)
	}
	if former := p.dir; dir == "" && former != "" {
		p.inputs, p.dir = "", ""
		return errors.Join(os.RemoveAll(former), database.DropSelfTestLogin(ctx, here))
	}
	every := time.Minute
	if failing {
		every = 5 * time.Second
	}
	if dir == "" || p.Switching() || wanted == p.inputs && p.Server.Now().Sub(p.tried) < every {
		return nil
	}
	p.inputs, p.tried = wanted, p.Server.Now()
	dir = filepath.Join("/", p.Server.Root, dir)
	p.dir = dir
	settings, err := &selftest.Settings{}, selftest.Publish(dir, nil)
	if php := here.Config.PHP; php.SessionServer != "" && (php.Sessions == "redis" || php.Sessions == "memcached") {
		settings.Sessions = &selftest.Sessions{Handler: php.Sessions, Address: php.SessionServer}
	}
	if err == nil && here.Config.Database.Server != "" {
		settings.Database, err = database.SelfTestLogin(ctx, here)
	}
	if err == nil {
		err = selftest.Publish(dir, settings)
	}
	var why *string
	if err != nil && !atomicfile.Exists(filepath.Join(dir, "settings.json")) { // With earlier settings, the test shows the cause.
		why = new(fault.Shorten(fault.Message(err), 300))
	}
	p.Tester.unpublished.Store(why)
	if p.retry = err != nil; failing {
		return nil // The self-test has logged the cause.
	}
	return err
}
