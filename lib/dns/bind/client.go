package bind

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"iwx/lib/dns/dnsitem"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// askLimit limits how long an answer takes: the servers are in one network.
const askLimit = 2 * time.Second

// dnsConn queries a name server.
type dnsConn struct {
	net.Conn
	keys map[string]string // the key that signs, or none
	at   netip.AddrPort
	now  func() time.Time
}

// dial connects over TCP to the name server at addr, or at 127.0.0.1 if addr is not valid. The port is that
// in this server's named.conf, also for servers outside the cluster: with the option port, which is meant for
// tests, named itself asks all others there. Queries are signed with key, unless its name is empty.
func (s *Server) dial(ctx context.Context, addr netip.Addr, key dnsitem.Key) (*dnsConn, error) {
	o, err := s.readOptions()
	if err != nil {
		return nil, err
	}
	if !addr.IsValid() { // a node does not know its own
		addr = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	target := netip.AddrPortFrom(addr, o.port)
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", target.String())
	if err != nil {
		return nil, err
	}
	c := &dnsConn{Conn: conn, at: target, now: s.Now}
	if key.Name != "" {
		c.keys = map[string]string{dns.Fqdn(key.Name): key.Secret}
	}
	return c, nil
}

func (c *dnsConn) sign(m *dns.Msg) {
	const fudge = 300 // seconds between the clocks, RFC 8945 §5.2.3
	for name := range c.keys {
		m.SetTsig(name, dns.HmacSHA256, fudge, c.now().Unix())
	}
}

// unserved is the error of an answer by which the server does not have the zone.
type unserved struct {
	zone string
	code int
}

func (e *unserved) Error() string {
	return fmt.Sprintf("the query for zone %s returned %s", e.zone, dns.RcodeToString[e.code])
}

func isUnserved(err error) bool { return errors.As(err, new(*unserved)) }

// query asks for the records of a name and type, without recursion.
func (c *dnsConn) query(ctx context.Context, name string, kind uint16) (*dns.Msg, error) {
	ask := new(dns.Msg)
	ask.SetQuestion(dns.Fqdn(name), kind)
	ask.RecursionDesired = false
	c.sign(ask)
	over := &dns.Conn{Conn: c.Conn, TsigSecret: c.keys} // a new one: it would sign the next query with the last answer
	answer, _, err := (&dns.Client{Timeout: askLimit, TsigSecret: c.keys}).ExchangeWithConnContext(ctx, ask, over)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.at, err)
	}
	return answer, nil
}

// serial returns the serial in the SOA record of a zone. If the server is not authoritative for the zone,
// the error is an *unserved.
func (c *dnsConn) serial(ctx context.Context, zone string) (uint32, error) {
	answer, err := c.query(ctx, zone, dns.TypeSOA)
	if err != nil {
		return 0, err
	}
	for _, rr := range answer.Answer {
		if soa, is := rr.(*dns.SOA); is && answer.Authoritative {
			return soa.Serial, nil
		}
	}
	return 0, &unserved{zone, answer.Rcode}
}

// HasText reports whether the name server at an address gives a TXT record with that text to anybody. It
// fails if that server does not answer.
func (s *Server) HasText(ctx context.Context, addr netip.Addr, name, text string) (bool, error) {
	c, err := s.dial(ctx, addr, dnsitem.Key{})
	if err != nil {
		return false, err
	}
	defer c.Close()
	answer, err := c.query(ctx, name, dns.TypeTXT)
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(answer.Answer, func(rr dns.RR) bool {
		txt, is := rr.(*dns.TXT)
		return is && strings.Join(txt.Txt, "") == text
	}), nil
}

// transfer fetches a zone over a connection of its own, RFC 5936.
func (c *dnsConn) transfer(zone string) (list []dns.RR, err error) {
	ask := new(dns.Msg)
	ask.SetAxfr(dns.Fqdn(zone))
	c.sign(ask)
	tr := &dns.Transfer{TsigSecret: c.keys, DialTimeout: askLimit, ReadTimeout: askLimit}
	parts, err := tr.In(ask, c.at.String())
	if err != nil {
		return nil, err
	}
	for part := range parts {
		if part.Error != nil {
			err = errors.Join(err, fmt.Errorf("%s: transfer of %s: %w", c.at, zone, part.Error))
		}
		list = append(list, part.RR...)
	}
	return list, err
}

// CheckAnswering fails if named does not serve the catalog at this server's own address, where other servers
// query it.
func (s *Server) CheckAnswering(ctx context.Context, key dnsitem.Key) error {
	_, err := s.ownSerial(ctx, Catalog, key)
	return s.unanswered(err)
}

// ownSerial returns the serial of a zone on this server. It fails if named does not serve the zone.
func (s *Server) ownSerial(ctx context.Context, zone string, key dnsitem.Key) (uint32, error) {
	c, err := s.dial(ctx, s.Address, key)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	return c.serial(ctx, zone)
}

func (s *Server) unanswered(err error) error {
	if err == nil {
		return nil
	}
	return fault.Hint(fmt.Errorf("named is not responding: %w", err), "check listen-on in %s, journalctl -u %s, and whether another program uses port 53: ss -lntup sport = :53", s.config, Unit)
}

// AwaitCatalog waits until a node's named has fetched the catalog zone from the manager. Meanwhile it has named
// retry at once: after a refusal, named would wait for a minute, and twice as long each time. If the time
// runs out, it queries the manager to report which side is at fault.
func (s *Server) AwaitCatalog(ctx context.Context, want *dnsitem.Secondary) error {
	err := retryUntil(ctx, s.catalogWait, func() error {
		_, err := s.ownSerial(ctx, Catalog, want.Key)
		if isUnserved(err) {
			_, failed := s.ask(ctx, "refresh", Catalog)
			return errors.Join(err, failed)
		}
		return err
	})
	if !isUnserved(err) {
		return s.unanswered(err)
	}
	manager, refused := s.upstream(ctx, want)
	if refused != nil {
		return refused
	}
	if manager == nil {
		return fault.Hint(fault.New(fault.Failed, "the manager's named is not responding, and its zones have not been fetched yet"), "on the manager: iwx-cluster-setup status")
	}
	manager.Close()
	return fault.Hint(fmt.Errorf("cannot fetch the manager's zones: %w", err), "journalctl -u %s", Unit)
}

// Behind returns the zones that this server lacks, or has in an older version than the manager. While the
// manager does not answer, it returns none.
func (s *Server) Behind(ctx context.Context, want *dnsitem.Secondary) (zones []string, err error) {
	manager, err := s.upstream(ctx, want)
	if err != nil || manager == nil {
		return nil, err
	}
	defer manager.Close()
	here, err := s.dial(ctx, s.Address, want.Key)
	if err != nil {
		return nil, err
	}
	defer here.Close()

	served, err := s.catalogMembers(ctx, manager)
	if err != nil {
		return nil, err
	}
	list, err := s.statements()
	if err != nil {
		return nil, err
	}
	byHand := lists.Set(lists.Map(list, statement.zone)) // This server does not fetch those.
	served = slices.DeleteFunc(served, func(zone string) bool { return byHand[zone] })
	slices.Sort(served)
	for _, zone := range slices.Insert(served, 0, Catalog) {
		newest, err := manager.serial(ctx, zone)
		if isUnserved(err) {
			continue // only the manager can fix it
		}
		if err != nil {
			return nil, err
		}
		have, err := here.serial(ctx, zone)
		if isUnserved(err) || err == nil && serialBefore(have, newest) {
			zones = append(zones, zone)
		} else if err != nil {
			return nil, err
		}
	}
	return zones, nil
}

// upstream connects to the first address of the manager at which named serves the catalog zone. It returns
// nil and no error if no address can be reached, and an error if named answers but refuses.
func (s *Server) upstream(ctx context.Context, want *dnsitem.Secondary) (*dnsConn, error) {
	for _, addr := range want.Primaries {
		c, err := s.dial(ctx, addr, want.Key)
		if err != nil {
			continue
		}
		if _, err = c.serial(ctx, Catalog); err == nil {
			return c, nil
		}
		c.Close()
		var netErr net.Error
		if !errors.As(err, &netErr) && !errors.Is(err, io.EOF) {
			return nil, fault.Hint(fmt.Errorf("cannot transfer zones from the manager's named: %w", err), "on the manager: iwx-cluster-setup status")
		}
	}
	return nil, nil
}

// serialBefore compares serials, RFC 1982 §3.2.
func serialBefore(a, b uint32) bool { return a != b && int32(b-a) > 0 }

// Refresh has named ask the manager for zones now. The catalog comes first, and has the zones that named
// does not know yet.
func (s *Server) Refresh(ctx context.Context, zones []string) error {
	for _, zone := range zones {
		if _, err := s.ask(ctx, "refresh", zone); err != nil && zone == Catalog {
			return err
		}
	}
	return nil
}
