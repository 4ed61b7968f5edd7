package phpfpm

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"syscall"
)

// Cache is a directory on the local disk in which a master keeps its compiled scripts for the next start. The site's
// user owns it. The zero value is no cache.
//
// Scripts that PHP saves while its buffer of interned strings is full crash it when they are loaded again (php-src
// issue 20329, fixed in 8.3.29 and 8.4.16). Large applications fill the default buffer. So the workers log the
// opcache's warnings to the cache, and a cache with that warning is not used.
type Cache struct {
	Dir string
	Off bool // the master neither saves nor loads scripts
}

// OpenCache returns the cache in a directory. If that has overflowed, it deletes the scripts and turns the cache off.
func OpenCache(dir string) Cache {
	c := Cache{Dir: dir}
	if c.Off = c.Overflowed(); c.Off {
		entries, _ := os.ReadDir(dir)
		for _, entry := range entries {
			if path := filepath.Join(dir, entry.Name()); path != c.log() {
				_ = os.RemoveAll(path) // the previous master may still write; nothing here is loaded
			}
		}
	}
	return c
}

func (c Cache) inUse() bool { return c.Dir != "" && !c.Off }

func (c Cache) log() string { return filepath.Join(c.Dir, "opcache.log") }

// PoolSettings returns the lines to append to the master's configuration. They are settings of the pool, so that the
// master still prints why it cannot start.
func (c Cache) PoolSettings() string {
	if !c.inUse() {
		return ""
	}
	return "php_admin_value[opcache.error_log] = \"" + c.log() + "\"\nphp_admin_value[opcache.log_verbosity_level] = 2\n"
}

// Overflowed reports whether a cache that is in use may have scripts that would crash PHP.
func (c Cache) Overflowed() bool {
	if !c.inUse() {
		return false
	}
	log, err := os.OpenFile(c.log(), os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	defer log.Close()
	if info, err := log.Stat(); err != nil || !info.Mode().IsRegular() {
		return false
	}
	const limit = 256 << 10 // a longer log may have the warning further on
	text, _ := io.ReadAll(io.LimitReader(log, limit))
	return len(text) == limit || bytes.Contains(text, []byte("Interned string buffer overflow"))
}
