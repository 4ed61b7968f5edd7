package dns

import (
	"fmt"
	"strings"

	"github.com/miekg/dns"

	"iwx/lib/sys/fault"
)

// Times of a zone in seconds, RFC 1035 §3.3.13. Secondaries are notified of changes (RFC 1996), and look
// for themselves as often as refresh says. Resolvers remember for minimum that a name does not exist,
// RFC 2308 §4.
const (
	refresh = 900
	retry   = 120
	expire  = 28 * 24 * 3600
	minimum = 300
)

// Render checks the zone, and returns a function that renders its zone file (RFC 1035 §5) with a given
// serial. It fails if BIND would not load the zone. Apart from the serial, the same zone always gives the
// same text.
func Render(z *Zone, cluster *Defaults) (func(serial uint32) string, error) {
	list, err := z.Compose(cluster)
	if err != nil {
		return nil, err
	}
	cluster.Managers.follow(z.Name, list)
	if err := errorOf(Problems(z.Name, list), Invalid); err != nil {
		return nil, err
	}

	// The SOA record has the mailbox of the hostmaster as a name.
	mailbox := "hostmaster." + z.Name + "."
	if cluster.Hostmaster == "" && !isHost(z.Name) {
		return nil, fault.Hint(fault.New(fault.Failed, "zone %s: this name is not valid in an email address, so the hostmaster needs an address in another domain", z.Name), "set dns.hostmaster in iwx.toml")
	}
	if local, domain, found := strings.Cut(cluster.Hostmaster, "@"); found {
		mailbox = strings.ReplaceAll(local, ".", `\.`) + "." + domain + "." // RFC 1035 §8
	}
	if _, ok := dns.IsDomainName(mailbox); !ok {
		return nil, fault.New(fault.Failed, "zone %s: hostmaster %s cannot be written as a DNS name", z.Name, cluster.Hostmaster)
	}
	primary := findSet(list, Key{Apex, "NS"}).Data[0] // a zone without name servers is not valid

	var b strings.Builder
	for i := range list {
		if list[i].Type == "DS" && z.Key != nil && len(findSet(list, Key{list[i].Name, "NS"}).Data) == 0 {
			continue // Its delegation is gone, and the zone could not be signed with it.
		}
		for _, data := range list[i].Data {
			fmt.Fprintf(&b, "%s\t%d\tIN\t%s\t%s\n", list[i].Name, list[i].TTL, list[i].Type, data)
		}
	}
	text := b.String()
	return func(serial uint32) string {
		return fmt.Sprintf("$ORIGIN %s.\n@\t%d\tIN\tSOA\t%s %s %d %d %d %d %d\n%s", z.Name, DefaultTTL, primary, mailbox, serial, refresh, retry, expire, minimum, text)
	}, nil
}
