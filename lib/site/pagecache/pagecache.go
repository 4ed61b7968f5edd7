// Package pagecache is iwx-cache.service. It runs the distribution's Varnish between the shared web server and the sites'
// own Apaches, and keeps its configuration in step with the sites' units. cache.vcl has the rules for what is cached,
// the limit on logins, and the shield.
//
// The cache never serves from an outdated configuration: after any error it leaves the path of the requests and exits, and
// systemd starts it again. The sites are served directly meanwhile, see unit.Units.UseCache.
package pagecache

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Cache is the page cache of one server.
type Cache struct {
	unit.Units
	Memory int64     // bytes for Varnish as a whole
	Output io.Writer // gets the messages of Varnish

	stop    context.CancelCauseFunc
	exited  sync.WaitGroup
	varnish *varnish // nil before the first load
	admin   http.Client
	counts  counts

	mu       sync.Mutex          // for the following
	sites    map[string]*backend // those with their own Apache, by domain
	loaded   config              // as Varnish has it
	ruleIDs  map[string]string   // by the text of a site.CacheRules
	lastSlot int
	purgeAt  string // see unit.CacheRequest.PurgeAt
}

// backend is a site's own Apache.
type backend struct {
	*unit.Site
	Socket string
	Client uint32 // the user who can connect to it

	// slot names its backend in Varnish, which cannot add one without the compiler. So there are spare ones, whose
	// paths are links. A slot never serves another site, since Varnish may keep a connection.
	slot string

	// generation is part of the key of every page, so a new one empties the site's cache, including the pages that are
	// still being fetched. Any change to the site's unit starts one.
	generation, written int64

	shield shield
}

// drainLimit is how long a stopping cache waits for the requests that pass through it.
const drainLimit = 30 * time.Second

// Run serves until ctx ends or something fails. It calls ready once Varnish serves the sites.
func (c *Cache) Run(ctx context.Context, ready func()) (err error) {
	c.sites, c.ruleIDs, c.purgeAt = map[string]*backend{}, map[string]string{}, unit.PurgeAddress
	c.admin = http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", c.adminSocket())
	}}}
	if err := errors.Join(c.leave(), os.RemoveAll(c.CacheLinks()), os.RemoveAll(c.slotDir())); err != nil {
		return err
	}
	listener, err := net.Listen("unix", c.CacheControl())
	if err != nil {
		return err
	}
	running, stop := context.WithCancelCause(ctx)
	c.stop = stop
	defer func() {
		err = errors.Join(err, c.leave())
		stop(nil)
		listener.Close()
		c.drain(context.WithoutCancel(ctx))
	}()
	context.AfterFunc(running, func() { _, _ = c.leave(), listener.Close() }) // at once, even during a load

	err = errors.Join(os.Chmod(c.CacheControl(), 0o600), atomicfile.MkdirAll(c.CacheLinks(), 0o711), atomicfile.MkdirAll(c.slotDir(), 0o711))
	if err == nil {
		err = c.load(running, c.Domains())
	}
	if err == nil {
		ready()
		go func() { stop(panics.Catch(func() error { return c.watch(running) })) }()
	}
	for err == nil {
		var conn net.Conn
		if conn, err = listener.Accept(); err == nil {
			err = c.answer(running, conn)
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	return cmp.Or(context.Cause(running), err)
}

// leave takes the cache out of the path of new requests. The control socket goes first, or iwx-sited would put the
// cache back. Varnish's socket goes last, so that no request finds a dangling link.
func (c *Cache) leave() error {
	return errors.Join(atomicfile.Remove(c.CacheControl()), c.UseCache(false), atomicfile.Remove(c.CacheSocket()))
}

// drain stops Varnish once it has no connections left.
func (c *Cache) drain(ctx context.Context) {
	if c.varnish == nil {
		return
	}
	_ = wait.Poll(ctx, drainLimit, 50*time.Millisecond, func() (bool, error) {
		table, err := os.ReadFile("/proc/self/net/unix")
		return bytes.Count(table, []byte(" "+c.CacheSocket()+"\n")) <= 1, err // One is the listener.
	})
	c.varnish.kill()
	c.exited.Wait()
}

func (c *Cache) adminSocket() string { return filepath.Join(filepath.Dir(c.CacheSocket()), "admin") }
func (c *Cache) slotDir() string     { return filepath.Join(c.PageCache, "slots") }

// answer handles a connection to the control socket.
func (c *Cache) answer(ctx context.Context, conn net.Conn) error {
	defer conn.Close()
	var text json.RawMessage
	if json.NewDecoder(conn).Decode(&text) != nil {
		return nil // The client has given up.
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	var domains []string
	var request unit.CacheRequest
	var answer any
	var err error
	if json.Unmarshal(text, &domains) == nil {
		err = c.load(ctx, domains)
		answer = c.counts.report(c.sites)
	} else if json.Unmarshal(text, &request) == nil {
		answer, err = c.handle(ctx, request)
	}
	if err != nil {
		return errors.Join(err, c.leave()) // The client takes a closed connection to mean that no old page is served.
	}
	_ = json.NewEncoder(conn).Encode(answer) // The client may have given up.
	return nil
}

// handle carries out a request. The caller holds the lock.
func (c *Cache) handle(ctx context.Context, r unit.CacheRequest) (answer unit.CacheAnswer, err error) {
	if r.Trust {
		err = c.configure(ctx)
	}
	if r.PurgeAt != "" && r.PurgeAt != c.purgeAt {
		c.purgeAt = r.PurgeAt
		err = cmp.Or(err, c.set(ctx, purgeVariable, c.purgeAt))
	}
	purge := lists.Set(r.Purge)
	for _, b := range c.sites {
		named := func(name string) bool { return slices.Contains(b.Names, name) }
		if b.Cache > 0 && (purge[b.Key] && (r.By == nil || *r.By == b.UID) ||
			r.By != nil && *r.By == b.UID && (named(r.Host) || site.Covering(r.Host, named) != "")) {
			b.generation++
			answer.Purged, err = append(answer.Purged, b.Key), cmp.Or(err, c.publish(ctx, b))
		}
		if b.Key == r.Overloaded && b.Shield && b.shield.raise(r.PerSecond) {
			err = cmp.Or(err, c.publish(ctx, b))
		}
		if b.Key == r.Status {
			answer.Counts, answer.Reasons = c.counts.of(b.Key)
			answer.Shielded = b.shield.up
		}
	}
	return answer, err
}

// load reads the units of the domains again. A site's link leads to Varnish only while Varnish knows the site. The others
// have links too, because the web server may not have loaded their new virtual hosts yet.
func (c *Cache) load(ctx context.Context, domains []string) (err error) {
	if len(domains) == 0 && c.varnish != nil {
		return nil
	}
	var changed []*backend
	for _, domain := range domains {
		old, b := c.sites[domain], c.read(domain)
		if old != nil && b != nil && old.Key == b.Key {
			if b.slot = old.slot; old.written == b.written {
				continue
			}
			b.generation = old.generation + 1
		} else if old != nil { // Requests that are on their way now fail, as they would without the cache.
			err = cmp.Or(err, c.set(ctx, old.Key, ""), atomicfile.Remove(filepath.Join(c.slotDir(), cmp.Or(old.slot, "none"))))
		}
		if delete(c.sites, domain); b == nil {
			continue
		}
		c.sites[domain], changed = b, append(changed, b)
		if _, missing := os.Lstat(c.link(b)); !b.UsesVarnish() || missing != nil {
			err = cmp.Or(err, unit.Link(b.Socket, c.link(b)))
		}
		if b.UsesVarnish() && b.slot == "" {
			c.lastSlot++
			b.slot = slotName(c.lastSlot)
			err = cmp.Or(err, unit.Link(b.Socket, filepath.Join(c.slotDir(), b.slot)))
		}
	}
	if err := cmp.Or(err, c.configure(ctx)); err != nil {
		return err
	}
	for _, b := range changed {
		if b.slot != "" {
			err = cmp.Or(err, c.publish(ctx, b))
		}
		if b.UsesVarnish() && err == nil {
			err = unit.Link(c.CacheSocket(), c.link(b))
		}
	}
	if err := cmp.Or(err, context.Cause(ctx)); err != nil {
		return err
	}
	return c.UseCache(true)
}

func slotName(n int) string { return fmt.Sprintf("%07d", n) }

// link returns the path through which the web server reaches a site while the cache is active.
func (c *Cache) link(b *backend) string {
	return filepath.Join(c.CacheLinks(), filepath.Base(b.Socket))
}

// read returns the Apache of a site, or nil if it has none. iwx-site check reports a unit that cannot be read.
func (c *Cache) read(domain string) (b *backend) {
	info, err := os.Stat(c.File(domain))
	s, _ := c.Read(domain)
	if err != nil || s == nil {
		return nil
	}
	for _, svc := range s.Services {
		if written := info.ModTime().UnixNano(); svc.IsApache() {
			b = &backend{Site: s, Socket: c.SiteSocket(svc.Name), Client: svc.Client, written: written, generation: written}
		}
	}
	return b
}

// publish gives Varnish the settings of a site, in the order of fields.
func (c *Cache) publish(ctx context.Context, b *backend) error {
	return c.set(ctx, b.Key, fmt.Sprintf("%s %s %ds %s %d %d %t %t", b.Key, b.slot, b.Cache, c.ruleID(b.CacheRules), b.generation,
		b.LoginLimit, b.shield.up, b.Revision >= unit.RevisionProbes))
}

// These global variables of Varnish exist beside those of the sites, which are named by their keys.
const (
	purgeVariable   = "purges"  // the address for purges
	startedVariable = "started" // set only once, before all others, so a worker that lacks it has replaced a crashed one
)

// set sets a global variable of Varnish.
func (c *Cache) set(ctx context.Context, name, value string) error {
	_, err := c.askVarnish(ctx, http.MethodPut, name, value)
	return err
}

// askVarnish sends a request for a global variable, and returns its value.
func (c *Cache) askVarnish(ctx context.Context, method, name, value string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, method, "http://varnish/"+name, nil)
	if err != nil {
		return "", err
	}
	request.Header["Value"], request.Header["Idempotency-Key"] = []string{value}, nil // Varnish closes idle connections.
	response, err := c.admin.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("varnishd: %s", response.Status)
	}
	return string(text), err
}

// ruleID returns the name of a site's rules in the configuration. Sites with the same rules share it.
func (c *Cache) ruleID(r site.CacheRules) string {
	text := fmt.Sprint(r)
	if c.ruleIDs[text] == "" {
		c.ruleIDs[text] = strconv.Itoa(len(c.ruleIDs))
	}
	return c.ruleIDs[text]
}

// spareSlots is the number of sites that can be added without the compiler.
const spareSlots = 100

// configure starts Varnish if necessary, and loads a new configuration unless the present one has all that the sites need.
func (c *Cache) configure(ctx context.Context) error {
	want, uid := config{SlotDir: c.slotDir(), Trusted: c.Trusted()}, c.WebUser
	used := map[string]site.CacheRules{}
	for _, r := range []site.CacheRules{{}, {CacheIgnore: []string{site.IgnoreConsent}}} {
		used[c.ruleID(r)] = r
	}
	for _, b := range c.sites {
		if b.slot != "" {
			want.Slots, used[c.ruleID(b.CacheRules)], uid = append(want.Slots, b.slot), b.CacheRules, b.Client
		}
	}
	if c.varnish != nil && uid != c.WebUser {
		return fmt.Errorf("the web server's user has changed from %d to %d", c.WebUser, uid)
	}
	hasRules := len(lists.Filter(c.loaded.Rules, func(r rules) bool { _, is := used[r.ID]; return is })) == len(used)
	if c.varnish != nil && hasRules && slotName(c.lastSlot) <= slices.Max(c.loaded.Slots) && slices.Equal(want.Trusted, c.loaded.Trusted) {
		return nil
	}
	for i := range spareSlots {
		want.Slots = append(want.Slots, slotName(c.lastSlot+1+i))
	}
	slices.Sort(want.Slots)

	// Requests still name the former rules of a site until its variable is set.
	for _, id := range slices.Sorted(maps.Keys(used)) {
		want.Rules = append(want.Rules, rulesOf(id, used[id]))
	}
	all := want
	all.Rules = append(lists.Filter(c.loaded.Rules, func(r rules) bool { _, is := used[r.ID]; return !is }), want.Rules...)
	var vcl bytes.Buffer
	if err := writeVCL(&vcl, all); err != nil {
		return err
	}
	if c.varnish == nil {
		if err := c.start(ctx, uid); err != nil {
			return err
		}
	}
	file := filepath.Join(c.PageCache, "cache.vcl")
	if err := atomicfile.WriteAs(file, vcl.Bytes(), 0o600, int(c.WebUser), -1); err != nil {
		return err
	}
	if err := c.varnish.load(file); err != nil {
		return err
	}
	c.loaded = want
	if c.varnish.loads > 1 {
		return nil // The variables outlive a configuration.
	}
	return cmp.Or(c.set(ctx, startedVariable, "true"), c.set(ctx, purgeVariable, c.purgeAt))
}

// watch lowers shields and ages the counts until ctx ends. It fails if the worker process of Varnish was restarted after a
// crash, since that has lost the settings of the sites.
func (c *Cache) watch(ctx context.Context) (err error) {
	for round := 1; err == nil && wait.Sleep(ctx, wait.Beat(time.Second)) == nil; round++ {
		// A worker that does not answer is bypassed by iwx-sited, and may recover.
		if value, failed := c.askVarnish(ctx, http.MethodGet, startedVariable, ""); failed == nil && value == "" {
			return errors.New("varnishd has crashed")
		}
		challenges := c.counts.tick(round)
		c.mu.Lock()
		for _, b := range c.sites {
			if b.shield.up && b.shield.tick(challenges[b.Key]) {
				err = cmp.Or(err, c.publish(ctx, b))
			}
		}
		c.mu.Unlock()
	}
	return err
}

// start runs Varnish as the shared web server's user, who alone can connect to the sites.
func (c *Cache) start(ctx context.Context, uid uint32) error {
	account, err := user.LookupId(strconv.Itoa(int(uid)))
	if err != nil {
		return err
	}
	gid, _ := strconv.Atoi(account.Gid)
	as := &syscall.Credential{Uid: uid, Gid: uint32(gid)}
	work := filepath.Join(c.PageCacheWork, "varnish") // The compiled configuration cannot be loaded from /run.
	for _, dir := range []string{filepath.Dir(c.CacheSocket()), work} {
		if err := cmp.Or(os.RemoveAll(dir), atomicfile.MkdirAll(filepath.Dir(dir), 0o711), os.Mkdir(dir, 0o700)); err != nil {
			return err
		}
		if err := os.Chown(dir, int(uid), gid); err != nil {
			return err
		}
	}

	args := append(storages(c.Memory), "-n", work, "-a", c.CacheSocket(), "-a", "admin="+c.adminSocket())
	v, err := startVarnish(ctx, as, c.Output, args...)
	if err != nil {
		return err
	}
	c.varnish, c.WebUser = v, uid
	c.exited.Go(func() { c.stop(fmt.Errorf("varnishd exited: %v", panics.Catch(v.cmd.Wait))) })
	c.exited.Go(func() {
		c.stop(fmt.Errorf("varnishlog exited: %v", panics.Catch(func() error { return c.counts.follow(ctx, as, work) })))
	})
	return nil
}
