// Package caches lets applications on the nodes reach a Redis, Valkey or Memcached on the manager's loopback.
//
// iwx-cluster-setup enable localhost records the caches in database.localhost_caches. Each node's daemon then listens at
// their ports on its own loopback (Forwarder), and passes the connections through its channel.Tunnel. The cache itself
// is never opened to the network, and its configuration is never changed.
//
// Only the manager runs a cache. The standby has the program, but its unit is disabled. A takeover first sets aside
// whatever data the standby has, and so does a rejoin, so an older copy never comes back. A switchover then copies what
// the manager's Redis has saved as it stopped; see data.go.
//
// The paths and units are those of Debian. Further instances of a program are not covered.
package caches

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/sockets"
)

// Program is a cache server.
type Program struct {
	Name    string // in database.localhost_caches
	Title   string // in messages
	Package string // also the name of its unit and of its process

	config      string
	defaultPort uint16
	dump        bool // it can save its data, and has the configuration format of Redis
}

// Programs returns the cache servers that can be forwarded.
func Programs() []Program {
	return []Program{
		{"redis", "Redis", "redis-server", "/etc/redis/redis.conf", 6379, true},
		{"valkey", "Valkey", "valkey-server", "/etc/valkey/valkey.conf", 6379, true},
		{"memcached", "Memcached", "memcached", "/etc/memcached.conf", 11211, false},
	}
}

// Unit returns the name of the program's service.
func (p Program) Unit() string { return p.Package + ".service" }

// IsInstalled reports whether this machine has the program.
func (p Program) IsInstalled() bool { return atomicfile.Exists("/usr/bin/" + p.Package) }

// Cache is a program at a port of the manager's loopback.
type Cache struct {
	Program
	Port uint16
}

// String returns the cache's entry in database.localhost_caches.
func (c Cache) String() string { return fmt.Sprintf("%s:%d", c.Name, c.Port) }

// Parse returns the caches for entries of database.localhost_caches, once each. It skips those of a later version.
func Parse(entries ...string) (list []Cache) {
	for _, entry := range entries {
		name, port, _ := strings.Cut(entry, ":")
		number, err := strconv.ParseUint(port, 10, 16)
		for _, program := range Programs() {
			cache := Cache{program, uint16(number)}
			if err == nil && program.Name == name && !slices.Contains(list, cache) {
				list = append(list, cache)
			}
		}
	}
	return list
}

// addresses returns where applications look for the cache.
func (c Cache) addresses() []netip.AddrPort {
	return []netip.AddrPort{
		netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), c.Port),
		netip.AddrPortFrom(netip.IPv6Loopback(), c.Port),
	}
}

// owners returns the names of the processes that accept connections at those addresses.
func (c Cache) owners() (names []string) {
	for _, address := range c.addresses() {
		for _, owner := range sockets.Owners("/", "tcp", address) {
			names = append(names, owner.Name)
		}
	}
	return names
}

// Find returns the caches that run on this machine, and listen only on its loopback.
func Find() (list []Cache) {
	for _, program := range Programs() {
		if !program.IsInstalled() {
			continue
		}
		options, err := program.readOptions()
		if err != nil {
			continue
		}
		cache := Cache{program, program.port(options)}
		if isOnlyOnLoopback(cache.Port) && cache.runsHere() {
			list = append(list, cache)
		}
	}
	return list
}

// listeners returns the addresses at which something listens on a TCP port.
func listeners(port uint16) (list []netip.Addr) {
	for _, listener := range sockets.Listeners("/proc/self/net", "tcp") {
		if listener.At.Port() == port {
			list = append(list, listener.At.Addr())
		}
	}
	return list
}

func isOnlyOnLoopback(port uint16) bool {
	list := listeners(port)
	return len(list) > 0 && !slices.ContainsFunc(list, func(addr netip.Addr) bool { return !addr.IsLoopback() })
}

// Options has the values of each option in a configuration file, in their order.
type Options map[string][]string

// last returns the value that is in effect, or fallback if the option is not set.
func (o Options) last(name, fallback string) string {
	values := o[name]
	if len(values) == 0 {
		return fallback
	}
	return strings.Trim(values[len(values)-1], `"'`)
}

func (p Program) port(options Options) uint16 {
	text := options.last("port", options.last("-p", options.last("--port", "")))
	number, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return p.defaultPort
	}
	return uint16(number)
}

// readOptions reads the program's configuration. That of a program that is not installed is empty.
func (p Program) readOptions() (Options, error) {
	const maxDepth = 5
	options := Options{}
	return options, options.read(p.config, maxDepth)
}

// read adds the options of a file, and of those that it includes up to a depth.
func (o Options) read(path string, depth int) error {
	if depth == 0 {
		return fmt.Errorf("%s is included too deeply", path)
	}
	text, err := atomicfile.ReadText(path)
	if err != nil {
		return err
	}
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) == 0 || strings.HasPrefix(words[0], "#") {
			continue
		}
		name, value := words[0], strings.Join(words[1:], " ")
		if strings.HasPrefix(name, "--") && value == "" {
			name, value, _ = strings.Cut(name, "=")
		}
		if !strings.HasPrefix(name, "-") { // Redis ignores the case, but Memcached does not.
			name = strings.ToLower(name)
		}
		if name != "include" {
			o[name] = append(o[name], value)
			continue
		}
		files, err := filepath.Glob(strings.Trim(value, `"'`))
		if err != nil {
			return fmt.Errorf("%s: include %s: %w", path, value, err)
		}
		for _, file := range files {
			if err := o.read(file, depth-1); err != nil {
				return err
			}
		}
	}
	return nil
}
