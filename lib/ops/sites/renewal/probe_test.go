package renewal

import (
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"

	"iwx/lib/sys/testenv"
)

// TestProbeCertificateHangs: a server that never answers the handshake is not down.
func TestProbeCertificateHangs(t *testing.T) {
	testenv.NeedRoot(t)
	pid := os.Getpid() // for an address that no other run has
	addr := netip.AddrFrom4([4]byte{127, 255, byte(pid>>8) % 255, byte(pid)})
	for _, port := range []uint16{80, 443} {
		listener, err := net.Listen("tcp", netip.AddrPortFrom(addr, port).String()) // only the kernel accepts
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
	}
	wrong, err := probeCertificate(t.Context(), addr, "a.example", nil)
	if err != nil || !strings.HasPrefix(wrong, "does not serve a.example over HTTPS") {
		t.Errorf("%q, %v", wrong, err)
	}
}
