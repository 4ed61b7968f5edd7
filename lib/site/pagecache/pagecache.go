// Package pagecache is iwx-cache.service. It runs the distribution's Varnish between the shared web server and the sites'
// own Apaches, and keeps its configuration in step with the sites' units. cache.vcl has the rules for what is cached.
//
// The cache never serves from an outdated configuration: after any error it leaves the path of the requests and exits, and
// systemd starts it again. The sites are served directly meanwhile, see unit.Units.UseCache.
package pagecache

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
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
	varnish *varnish           // nil before the first load
	sites   map[string]backend // those with their own Apache, by domain
	vcl     []byte             // as last loaded

	mu     sync.Mutex
	total  site.CacheCounts
	recent map[string]site.CacheCounts // by the key of the site
}

// backend is a site's own Apache.
type backend struct {
	*unit.Site
	Socket string
	Client uint32 // the user who can connect to it

	// Generation is part of the key of every page. It is the time at which the site's unit was written, so any change to
	// that empties the site's cache, including the pages that are still being fetched.
	Generation int64
}

// drainLimit is how long a stopping cache waits for the requests that pass through it.
const drainLimit = 30 * time.Second

// Run serves until ctx ends or something fails. It calls ready once Varnish serves the sites.
func (c *Cache) Run(ctx context.Context, ready func()) (err error) {
	c.sites, c.recent = map[string]backend{}, map[string]site.CacheCounts{}
	if err := errors.Join(c.leave(), os.RemoveAll(c.CacheLinks())); err != nil {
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

	err = errors.Join(os.Chmod(c.CacheControl(), 0o600), atomicfile.MkdirAll(c.CacheLinks(), 0o711))
	if err = cmp.Or(err, c.load(running, c.Domains())); err == nil {
		ready()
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
	ctx, cancel := context.WithTimeout(ctx, drainLimit)
	defer cancel()
	_ = wait.Until(ctx, wait.Every(50*time.Millisecond), func() (bool, error) {
		table, err := os.ReadFile("/proc/self/net/unix")
		return bytes.Count(table, []byte(" "+c.CacheSocket()+"\n")) <= 1, err // One is the listener.
	})
	c.varnish.kill()
	c.exited.Wait()
}

// answer handles a connection to the control socket.
func (c *Cache) answer(ctx context.Context, conn net.Conn) error {
	defer conn.Close()
	var domains []string
	if json.NewDecoder(conn).Decode(&domains) != nil {
		return nil // The client has given up.
	}
	if err := c.load(ctx, domains); err != nil {
		return errors.Join(err, c.leave()) // The client takes a closed connection to mean that no old page is served.
	}
	c.mu.Lock()
	report := unit.CacheReport{Total: c.total, Recent: map[uint32]site.CacheCounts{}}
	for _, b := range c.sites {
		if counts, has := c.recent[b.Key]; has {
			report.Recent[b.UID] = report.Recent[b.UID].Plus(counts)
		}
	}
	c.mu.Unlock()
	_ = json.NewEncoder(conn).Encode(report) // The client may have given up.
	return nil
}

// load reads the units of the domains again. A site's link leads to Varnish only while Varnish knows the site. The others
// have links too, because the web server may not have loaded their new virtual hosts yet.
func (c *Cache) load(ctx context.Context, domains []string) error {
	if len(domains) == 0 && c.varnish != nil {
		return nil
	}
	for _, domain := range domains {
		delete(c.sites, domain)
		if b, found := c.read(domain); found {
			c.sites[domain] = b
		}
	}
	link := func(loaded bool) (err error) {
		for _, domain := range domains {
			b, found := c.sites[domain]
			path := filepath.Join(c.CacheLinks(), filepath.Base(b.Socket))
			switch _, missing := os.Lstat(path); {
			case !found:
			case loaded && b.Cache > 0:
				err = cmp.Or(err, unit.Link(c.CacheSocket(), path))
			case b.Cache == 0 || missing != nil:
				err = cmp.Or(err, unit.Link(b.Socket, path))
			}
		}
		return err
	}
	if err := link(false); err != nil {
		return err
	}
	if err := c.configure(ctx); err != nil {
		return err
	}
	if err := cmp.Or(link(true), context.Cause(ctx)); err != nil {
		return err
	}
	return c.UseCache(true)
}

// read returns the Apache of a site, if it has one. iwx-site check reports a unit that cannot be read.
func (c *Cache) read(domain string) (b backend, found bool) {
	info, err := os.Stat(c.File(domain))
	if b.Site, _ = c.Read(domain); err != nil || b.Site == nil {
		return b, false
	}
	for _, svc := range b.Services {
		if svc.PHP == "" {
			b.Socket, b.Client, b.Generation = c.SiteSocket(svc.Name), svc.Client, info.ModTime().UnixNano()
		}
	}
	return b, b.Socket != ""
}

// configure gives Varnish the sites that have a cache, and starts it if necessary.
func (c *Cache) configure(ctx context.Context) error {
	cached := slices.DeleteFunc(slices.Collect(maps.Values(c.sites)), func(b backend) bool { return b.Cache == 0 })
	slices.SortFunc(cached, func(a, b backend) int { return strings.Compare(a.Key, b.Key) })
	var vcl bytes.Buffer
	if err := writeVCL(&vcl, cached); err != nil || bytes.Equal(vcl.Bytes(), c.vcl) {
		return err
	}
	uid := c.WebUser
	if len(cached) > 0 {
		uid = cached[0].Client
	}
	if c.varnish == nil {
		if err := c.start(ctx, uid); err != nil {
			return err
		}
	} else if uid != c.WebUser {
		return fmt.Errorf("the web server's user has changed from %d to %d", c.WebUser, uid)
	}
	file := filepath.Join(c.PageCache, "cache.vcl")
	if err := atomicfile.WriteAs(file, vcl.Bytes(), 0o600, int(c.WebUser), -1); err != nil {
		return err
	}
	c.vcl = vcl.Bytes()
	return c.varnish.load(file)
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
		if err := cmp.Or(os.RemoveAll(dir), atomicfile.MkdirAll(filepath.Dir(dir), 0o711), os.Mkdir(dir, 0o700), os.Chown(dir, int(uid), gid)); err != nil {
			return err
		}
	}

	// The rest is for what Varnish does not count: its threads, fragmentation, and managing each page and marker.
	v, err := startVarnish(ctx, as, c.Output, "-n", work, "-a", c.CacheSocket(),
		"-s", fmt.Sprint("pages=malloc,", c.Memory/3), "-s", fmt.Sprint("Transient=malloc,", c.Memory/64))
	if err != nil {
		return err
	}
	c.varnish, c.WebUser = v, uid
	c.exited.Go(func() { c.stop(fmt.Errorf("varnishd exited: %v", panics.Catch(v.cmd.Wait))) })
	c.exited.Go(func() {
		c.stop(fmt.Errorf("varnishlog exited: %v", panics.Catch(func() error { return c.count(ctx, as, work) })))
	})
	return nil
}

// count counts hits and misses until ctx ends. cache.vcl logs the key of the site and the result for each request.
func (c *Cache) count(ctx context.Context, as *syscall.Credential, work string) error {
	const halfLife = 5 * time.Minute // of the recent counts
	cmd := command.Clean(ctx, "varnishlog", "-n", work, "-t", "off", "-g", "raw", "-i", "VCL_Log")
	cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Credential: as, Pdeathsig: syscall.SIGKILL}
	log, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	go panics.Catch(func() error {
		for wait.Sleep(ctx, halfLife) == nil {
			c.mu.Lock()
			for key, n := range c.recent {
				c.recent[key] = site.CacheCounts{Hits: n.Hits / 2, Misses: n.Misses / 2}
			}
			maps.DeleteFunc(c.recent, func(_ string, n site.CacheCounts) bool { return n == site.CacheCounts{} })
			c.mu.Unlock()
		}
		return nil
	})
	for lines := bufio.NewScanner(log); lines.Scan(); {
		if words := strings.Fields(lines.Text()); len(words) == 5 { // after the request's number, the tag and the side
			one := site.CacheCounts{Misses: 1}
			if words[4] == "hit" {
				one = site.CacheCounts{Hits: 1}
			}
			c.mu.Lock()
			c.total, c.recent[words[3]] = c.total.Plus(one), c.recent[words[3]].Plus(one)
			c.mu.Unlock()
		}
	}
	return cmd.Wait()
}
