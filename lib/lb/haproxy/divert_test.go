package haproxy

import (
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"iwx/lib/converge/firewall"
	"iwx/lib/lb"
	"iwx/lib/sys/testenv"
)

// TestDiversion: clients of port 80 reach the side port through a firewall that admits only port 80, and cannot reach it directly.
func TestDiversion(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "nft", "unshare", "python3")
	services := lb.Table{}
	for _, key := range []string{"127.0.0.80:80", "[::1]:80"} {
		services[netip.MustParseAddrPort(key)] = lb.Virtual{SidePort: lb.SidePort(80)}
	}
	const clients = `
import socket
server = socket.create_server(("", 20080), family=socket.AF_INET6, dualstack_ipv6=True)
for to in ("127.0.0.80", 80), ("::1", 80), ("127.0.0.80", 20080), ("127.0.0.1", 80):
    try:
        socket.create_connection(to, 10 if to[1] == 80 else 0.1)
        print("open")
    except OSError:
        print("closed")`
	cmd := exec.CommandContext(t.Context(), "unshare", "-n", "sh", "-ec", `ip link set lo up; nft -f -; python3 -c "$0"`, clients)
	cmd.Stdin = strings.NewReader("table inet t {\n" + diversion(services) + firewall.Chain("filter", "input", 0, "ct status dnat ct state new tcp dport != 80 drop\n") + "}\n")
	if out, err := cmd.CombinedOutput(); string(out) != "open\nopen\nclosed\nclosed\n" {
		t.Errorf("%v\n%s", err, out)
	}
}
