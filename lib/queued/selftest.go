package queued

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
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
	"iwx/lib/lb/health"
	"iwx/lib/site/realip"
	"iwx/lib/site/selftest"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// selfTests has the state of this server's self-test.
type selfTests struct {
	latest      atomic.Pointer[health.SelfTest]
	unpublished atomic.Pointer[string] // on the manager: why the page lacks its settings
}

// settingUp is how long the failures of a new self-test are not reported: the manager may not have published its page yet.
const settingUp = 10 * time.Second

// testSelf runs the self-test until ctx ends, and saves each result for the status and for iwx-lb daemon.
func (d *daemonBase) testSelf(ctx context.Context, mounts func() []converge.MountHealth) error {
	tester := &selftest.Tester{Paths: d.Paths, Now: d.ctx.Now, Storage: func() error {
		if m := converge.WorstMount(mounts()); m != nil && m.State == converge.MountHung {
			return fmt.Errorf("%s is %s", m.Path, m.State)
		}
		return nil
	}}
	first := selftest.Saved(d.Paths)
	if first == nil && d.selfTestSpec() != (selftest.Spec{}) {
		first = &health.SelfTest{Pending: true}
	}
	d.saveSelfTest(first)
	tested, graceEnds := d.selfTestSpec().Dir, time.Time{}
	return d.repeat(ctx, "cannot run the self-test", func(error) time.Duration { return selftest.Every }, func(ctx context.Context) error {
		spec := d.selfTestSpec()
		if spec.Dir != tested {
			tested, graceEnds = spec.Dir, d.ctx.Now().Add(settingUp)
		}
		result := tester.Test(ctx, spec)
		if why := d.selfTests.unpublished.Load(); why != nil && result != nil {
			result.Steps = append(result.Steps, health.Step{Part: "setup", Error: *why, Excused: true})
		}
		if !result.Fails() {
			graceEnds = time.Time{}
		}
		if ctx.Err() == nil && !d.ctx.Now().Before(graceEnds) {
			d.saveSelfTest(result)
		}
		return nil
	})
}

// selfTestSpec returns what this server tests. The web is left out until the web server has the page's virtual host.
func (d *daemonBase) selfTestSpec() selftest.Spec {
	items := d.keeper.Desired()
	spec := selftest.SpecOf(items)
	unapplied := d.keeper.Status().Unapplied(items, func(kind string) bool { return kind == realip.Kind })
	if slices.ContainsFunc(unapplied, func(r converge.Result) bool { return r.Name == realip.SelfTest }) {
		spec.Dir = ""
	}
	return spec
}

// saveSelfTest makes a result the latest one, and logs what has changed.
func (d *daemonBase) saveSelfTest(result *health.SelfTest) {
	before := d.selfTests.latest.Swap(result)
	if result == nil {
		_ = atomicfile.Remove(d.SelfTest) // Otherwise it expires.
		return
	}
	for _, s := range result.Steps {
		if s.Error != "" && (before == nil || !slices.Contains(before.Steps, s)) {
			d.log.Warn("the self-test fails", "part", s.Part, "error", s.Error)
		}
	}
	if before.Fails() && !result.Fails() {
		d.log.Info("the self-test passes again")
	}
	if !reflect.DeepEqual(before, result) || unix.Utimes(d.SelfTest, nil) != nil {
		text, _ := json.Marshal(result)               // It has only texts and numbers.
		_ = atomicfile.Write(d.SelfTest, text, 0o600) // The status reports a full disk.
	}
}

// publishSelfTest keeps the self-test's page on the share and its account in the database while they are needed, until ctx
// ends. It looks at them when the settings or the members change, once a minute, and more often while the manager's own
// test fails.
func (m *managerDaemon) publishSelfTest(ctx context.Context) error {
	var published, publishedAt string
	var tried time.Time
	var retry bool
	return m.repeat(ctx, "cannot set up the self-test", func(error) time.Duration { return time.Second }, func(ctx context.Context) error {
		known := m.read.Load()
		if known == nil {
			return nil
		}
		here, dir := m.current(), known.SelfTestDir()
		addresses := lists.Map(m.rules.Members(), func(n cluster.Registration) string { return n.Address.String() })
		wanted := fmt.Sprint(dir, here.Config.Database, here.Config.PHP, addresses)
		failing := m.selfTests.latest.Load().Fails() || retry
		if dir == "" {
			m.selfTests.unpublished.Store(nil)
		}
		if former := publishedAt; dir == "" && former != "" {
			published, publishedAt = "", ""
			return errors.Join(os.RemoveAll(former), database.DropSelfTestLogin(ctx, here))
		}
		every := time.Minute
		if failing {
			every = 5 * time.Second
		}
		if dir == "" || m.switching.Load() || wanted == published && m.ctx.Now().Sub(tried) < every {
			return nil
		}
		published, tried = wanted, m.ctx.Now()
		dir = filepath.Join("/", m.Root, dir)
		publishedAt = dir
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
		m.selfTests.unpublished.Store(why)
		if retry = err != nil; failing {
			return nil // The self-test has logged the cause.
		}
		return err
	})
}
