package sockets

import (
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
)

// Pool limits the connections that peers hold open. Nobody waits for a place: a new
// connection is always taken, and an older one is closed for it.
type Pool struct {
	mu     sync.Mutex
	groups map[Group][]*Conn // the oldest connection first
	nets   map[string]int    // open connections by Group.Net
	shared int               // open connections of groups with a Total
	last   uint64            // number of the newest connection
}

// Group names connections that have a limit together, such as those from one address.
type Group struct {
	Name  string
	Net   string // the network that the group is in, by Source
	Limit int    // at least 1
	Total int    // limit of all groups that have one, which is the same for all; 0: none
}

// Conn is a connection in a pool.
type Conn struct {
	net.Conn
	Idle   atomic.Bool   // this server waits for the peer: it is closed before others of its group
	Closed chan struct{} // closed by Close
	once   sync.Once
	pool   *Pool
	number uint64 // in the order of Add
	group  Group  // guarded by pool.mu; the zero Group once it is closed
}

// Add puts a connection into the pool. It may close another one.
func (p *Pool) Add(conn net.Conn, to Group) *Conn {
	p.mu.Lock()
	p.last++
	c := &Conn{Conn: conn, Closed: make(chan struct{}), pool: p, number: p.last}
	surplus := p.insert(c, to)
	p.mu.Unlock()
	surplus.Close()
	return c
}

// Move puts the connection into another group. It may close another one. It ignores a
// connection that is closed.
func (c *Conn) Move(to Group) {
	c.pool.mu.Lock()
	var surplus *Conn
	if c.pool.remove(c) {
		surplus = c.pool.insert(c, to)
	}
	c.pool.mu.Unlock()
	surplus.Close()
}

// FromNet returns the number of open connections from the connection's network.
func (c *Conn) FromNet() int {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	return c.pool.nets[c.group.Net]
}

// Close implements net.Conn. Closing it again, or nil, does nothing.
func (c *Conn) Close() (err error) {
	if c == nil {
		return nil
	}
	c.once.Do(func() {
		c.pool.mu.Lock()
		c.pool.remove(c)
		c.pool.mu.Unlock()
		close(c.Closed)
		err = c.Conn.Close()
	})
	return err
}

// insert adds c to a group. If that exceeds the limit of the group or the total, it removes a connection
// from the pool and returns it; otherwise nil. The caller holds p.mu, and closes the returned connection
// after unlocking.
func (p *Pool) insert(c *Conn, to Group) (surplus *Conn) {
	if p.groups == nil {
		p.groups, p.nets = map[Group][]*Conn{}, map[string]int{}
	}
	c.group = to
	p.nets[to.Net]++
	p.groups[to] = append(p.groups[to], c)
	if to.Total > 0 {
		p.shared++
	}
	switch {
	case len(p.groups[to]) > to.Limit:
		surplus = first(p.groups[to])
	case to.Total > 0 && p.shared > to.Total:
		surplus = first(p.largest())
	}
	if surplus != nil {
		p.remove(surplus)
	}
	return surplus
}

// first returns the connection of a group to close first: the oldest, of those that are
// idle if there are any.
func first(group []*Conn) *Conn {
	for _, c := range group {
		if c.Idle.Load() {
			return c
		}
	}
	return group[0]
}

// largest returns the group that has to give up a connection when the total is exceeded. Among the groups
// with a Total, it picks the network with the most connections, then its largest group, then the group
// with the oldest connection. So a peer with few connections keeps them.
func (p *Pool) largest() (most []*Conn) {
	var size [2]int // of the network, and of the group
	for name, group := range p.groups {
		if name.Total == 0 {
			continue
		}
		sizes := [2]int{p.nets[name.Net], len(group)}
		if order := slices.Compare(sizes[:], size[:]); order > 0 || order == 0 && group[0].number < most[0].number {
			most, size = group, sizes
		}
	}
	return most
}

// remove takes c out of the pool, and reports whether it was there. The caller holds p.mu.
func (p *Pool) remove(c *Conn) bool {
	group := p.groups[c.group]
	i := slices.Index(group, c)
	if i < 0 {
		return false
	}
	if c.group.Total > 0 {
		p.shared--
	}
	if p.nets[c.group.Net]--; p.nets[c.group.Net] == 0 {
		delete(p.nets, c.group.Net)
	}
	if len(group) == 1 {
		delete(p.groups, c.group)
	} else {
		p.groups[c.group] = append(group[:i:i], group[i+1:]...)
	}
	c.group = Group{}
	return true
}

// Peer returns the source address of a connection, which is not valid for connections
// other than TCP.
func Peer(conn net.Conn) netip.Addr {
	if tcp, ok := conn.RemoteAddr().(*net.TCPAddr); ok {
		return tcp.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}

// Source returns the network that counts as one peer, since one party can use all its addresses: an IPv4
// address by itself, the /48 of an IPv6 address (RFC 6177 §2), or all of 127.0.0.0/8.
func Source(addr netip.Addr) netip.Prefix {
	bits := addr.BitLen()
	switch {
	case addr.Is6():
		bits = 48
	case addr.IsLoopback():
		bits = 8
	}
	prefix, _ := addr.Prefix(bits) // fails for no address
	return prefix
}

// From returns the group of the connections from one host: from an IPv4 address, or from the /64
// network of an IPv6 address (RFC 4291 §2.5.4).
func From(addr netip.Addr, limit, total int) Group {
	host, _ := addr.Prefix(min(addr.BitLen(), 64)) // fails for no address
	return Group{Name: host.String(), Net: Source(addr).String(), Limit: limit, Total: total}
}

// Limited is a listener that closes the oldest connections when there are too many, see From.
type Limited struct {
	net.Listener
	PerAddress, Total int
	Allows            func(from netip.Addr) bool // if set, connections from other addresses are closed unread

	pool Pool
}

// Accept implements net.Listener.
func (l *Limited) Accept() (net.Conn, error) {
	conn, err := Gate{l.Listener, func(conn net.Conn) bool { return l.Allows == nil || l.Allows(Peer(conn)) }}.Accept()
	if err != nil {
		return nil, err
	}
	return l.pool.Add(conn, From(Peer(conn), l.PerAddress, l.Total)), nil
}
