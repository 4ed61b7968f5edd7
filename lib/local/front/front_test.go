package front

import (
	"net/netip"
	"strings"
	"testing"

	"iwx/lib/sys/fault"
)

// TestListenBeforeTheAddressIsThere: the daemon can listen at an address before the server has it,
// as at boot.
func TestListenBeforeTheAddressIsThere(t *testing.T) {
	for _, at := range []string{"192.0.2.250:0", "[2001:db8::250]:0"} {
		l, err := listen(t.Context(), netip.MustParseAddrPort(at))
		if err != nil {
			t.Errorf("%s: %v", at, err)
			continue
		}
		l.Close()
	}
	l, err := listen(t.Context(), netip.MustParseAddrPort("127.0.0.1:0"))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, err = listen(t.Context(), netip.MustParseAddrPort(l.Addr().String()))
	if err == nil || !strings.Contains(fault.HintOf(err), "ss -ltnp") {
		t.Errorf("a port that is taken: %v, hint %q", err, fault.HintOf(err))
	}
}
