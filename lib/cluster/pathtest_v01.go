package cluster

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"iwx/lib/sys/lists"
)

// String returns the path test as an order.
func (t *PathTest) String() string {
	words := []string{strconv.FormatInt(t.Until.UnixMilli(), 10), t.Nonce}
	for _, p := range t.Paths {
		words = append(words, p.VIP.String()+"="+p.Manager.String())
	}
	return strings.Join(append(words, lists.Map(t.Ports, netip.AddrPort.String)...), " ")
}

// ParsePathTest parses the result of PathTest.String: "UNTIL NONCE VIP=MANAGER... ADDRESS:PORT...", with UNTIL in unix
// milliseconds.
func ParsePathTest(text string) (*PathTest, error) {
	words := strings.Fields(text)
	if len(words) < 2 {
		return nil, fmt.Errorf("trial %.80q: expected a timestamp and a nonce", text)
	}
	until, err := strconv.ParseInt(words[0], 10, 64)
	if err != nil {
		return nil, fmt.Errorf("trial %.80q: %w", text, err)
	}
	t := &PathTest{Until: TimeFromMillis(until), Nonce: words[1]}
	for _, word := range words[2:] {
		if at, err := netip.ParseAddrPort(word); err == nil {
			t.Ports = append(t.Ports, at)
			continue
		}
		vip, manager, _ := strings.Cut(word, "=")
		var p TestedPath
		if p.VIP, err = netip.ParseAddr(vip); err == nil {
			p.Manager, err = netip.ParseAddr(manager)
		}
		if err != nil {
			return nil, fmt.Errorf("trial %.80q: %w", text, err)
		}
		t.Paths = append(t.Paths, p)
	}
	return t, nil
}
