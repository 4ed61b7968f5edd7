package supervisor

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/unit"
	"iwx/lib/sys/wait"
)

// cacheShare is the part of their file system that the caches may take.
const cacheShare = 20

// caches are the opcache files of the sites, in a directory for each key. They let a stopped site start without
// compiling its scripts again.
type caches struct {
	dir   string
	mu    sync.Mutex
	sizes map[string]int64 // bytes by key, unless the cache has changed since
}

// cacheOf returns the cache for a service that is about to start. Only PHP has one.
func (s *Supervisor) cacheOf(site *unit.Site, svc *unit.Service) (phpfpm.Cache, error) {
	if svc.PHP == "" {
		return phpfpm.Cache{}, nil
	}
	php, err := phpfpm.Running(s.Root, svc.PHP)
	if err != nil {
		return phpfpm.Cache{}, err
	}
	dir, err := s.caches.make(site, stamps(append(php.Files(), libraries(s.Root)...))+svc.Config+svc.Flags)
	if err != nil {
		return phpfpm.Cache{}, err
	}
	cache := phpfpm.OpenCache(dir)
	if cache.Off {
		s.siteLog.write(s.Now(), site.Domain, "iwx", "PHP starts slowly because opcache.interned_strings_buffer is too small for this site; see IDLE SITES in iwx-php(7)")
	}
	return cache, nil
}

// make returns the directory for a site's compiled scripts, in its cache. The modification time of the cache is that
// of the last use.
//
// settings is a text that changes with PHP's program, extensions and settings. Each gets a new directory, because
// compiled scripts depend on them and PHP does not check that: it ignores short_open_tag, still sees a missing
// extension as missing, and crashes at a call of a function that was disabled.
func (c *caches) make(site *unit.Site, settings string) (string, error) {
	cache, name := filepath.Join(c.dir, site.Key), fmt.Sprintf("%.8x", sha256.Sum256([]byte(settings)))
	dir := filepath.Join(cache, name)
	names, _ := os.ReadDir(cache) // it may be missing
	for _, old := range names {
		// During a change the site has two services, and the other one may be starting.
		if info, err := old.Info(); err == nil && old.Name() != name && wait.FileAge(info.ModTime()) > time.Minute {
			_ = os.RemoveAll(filepath.Join(cache, old.Name())) // the previous master may still write; the next start tries again
		}
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	// Compiled scripts contain passwords. The user can change the mode of dir, so its parent keeps others out.
	if err := os.Lchown(cache, -1, int(site.UID)); err != nil {
		return "", err
	}
	return dir, cmp.Or(os.Chmod(cache, 0o710), os.Lchown(dir, int(site.UID), int(site.UID)), unix.Utimes(dir, nil), unix.Utimes(cache, nil))
}

// changed notes that a site's PHP has run until now.
func (c *caches) changed(key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.sizes, key)
	_ = unix.Utimes(filepath.Join(c.dir, key), nil) // a site without PHP has none
}

// size returns the bytes of a cache on the disk.
func (c *caches) size(key string) int64 {
	c.mu.Lock()
	size, known := c.sizes[key]
	c.mu.Unlock()
	if known {
		return size
	}
	if root, err := os.OpenRoot(filepath.Join(c.dir, key)); err == nil {
		defer root.Close()
		size = diskUse(root, maxDepth, new(int(maxFiles)))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sizes == nil {
		c.sizes = map[string]int64{}
	}
	c.sizes[key] = size
	return size
}

// The user owns the cache, and can put anything there. One that exceeds these limits counts as oversized.
const (
	maxDepth  = 64
	maxFiles  = 200000
	oversized = 1 << 50
)

// diskUse returns the bytes in a directory. It counts down the files that are left to look at.
func diskUse(root *os.Root, depth int, files *int) (bytes int64) {
	dir, err := root.Open(".")
	if err != nil {
		return 0
	}
	entries, _ := dir.ReadDir(*files + 1)
	dir.Close()
	if *files -= len(entries); *files < 0 || depth == 0 {
		return oversized
	}
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil {
			bytes += info.Sys().(*syscall.Stat_t).Blocks * 512
		}
		if !entry.IsDir() {
			continue
		}
		if sub, err := root.OpenRoot(entry.Name()); err == nil {
			bytes += diskUse(sub, depth-1, files)
			sub.Close()
		}
		if bytes >= oversized {
			break
		}
	}
	return bytes
}

// empty deletes the files of a cache. It keeps the directory from make, since the site may be starting.
func (c *caches) empty(key string) (err error) {
	defer c.changed(key)
	paths, _ := filepath.Glob(filepath.Join(c.dir, key, "*", "*")) // a key has no special characters
	for _, path := range paths {
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}

// prune deletes the caches of former sites, those above half of budget bytes, and the least recently used ones
// beyond it. running has an entry for each site, which is true if its cache is in use.
func (c *caches) prune(running map[string]bool, budget int64) (err error) {
	keys, _ := site.FileNames(c.dir)
	used, total := map[string]time.Time{}, int64(0)
	for _, key := range keys {
		info, failed := os.Lstat(filepath.Join(c.dir, key))
		if inUse, known := running[key]; !known {
			err = errors.Join(err, os.RemoveAll(filepath.Join(c.dir, key)))
		} else if c.size(key) > budget/2 {
			err = errors.Join(err, c.empty(key))
		} else if total += c.size(key); failed == nil && !inUse {
			used[key] = info.ModTime()
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(used), func(a, b string) int { return used[a].Compare(used[b]) }) {
		if total <= budget {
			break
		}
		total -= c.size(key)
		err = errors.Join(err, c.empty(key))
	}
	return err
}

// PruneCaches keeps the opcache files within their share of the disk, until ctx ends.
func (s *Supervisor) PruneCaches(ctx context.Context) error {
	const measureAgain = 10 // rounds, for caches in use
	for round := 1; wait.Sleep(ctx, wait.Beat(30*time.Second)) == nil; round++ {
		running := map[string]bool{}
		s.locked("list caches", func() {
			for _, site := range s.sites {
				running[site.Key] = false
			}
			for svc := range s.running {
				if running[svc.site.Key] = true; round%measureAgain == 0 {
					s.caches.changed(svc.site.Key)
				}
			}
		})
		var disk unix.Statfs_t
		err := unix.Statfs(s.SiteCache, &disk)
		if err == nil {
			err = s.caches.prune(running, int64(disk.Blocks)*int64(disk.Bsize)/cacheShare)
		}
		if err != nil {
			s.Log.Warn("cannot prune the opcache files", "error", err)
		}
	}
	return nil
}
