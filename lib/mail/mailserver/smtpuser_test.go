package mailserver

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/sys/testenv"
)

// askUserScript returns the action of smtp-user.sh for a request of Postfix.
func askUserScript(t *testing.T, request string) string {
	t.Helper()
	sessions := filepath.Join(t.TempDir(), "sessions")
	if err := os.WriteFile(sessions, []byte(" ann@example.org 0badcafe\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("sh", "-c", "sessions='"+sessions+"' postfix=99999 forward=1\nis_local() { true; }\n"+userScript)
	cmd.Stdin = strings.NewReader("instance=1\n" + request + "\n\n")
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}

// TestDeletedLogin: a session ends when its account is gone, even if it has not sent anything yet.
func TestDeletedLogin(t *testing.T) {
	for login, want := range map[string]string{"ann@example.org": "action=DUNNO", "gone@example.org": "action=421 "} {
		if got := askUserScript(t, "client_port=1\nsasl_username="+login); !strings.HasPrefix(got, want) {
			t.Errorf("%s: %q, want %q", login, got, want)
		}
	}
}

// TestCopiedPorts: a local client is identified by its own connection, whatever others have the same ports.
func TestCopiedPorts(t *testing.T) {
	server, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	from := testenv.FreePort(t, "127.0.0.2").Port()
	for _, client := range []string{"127.0.0.2", "127.0.0.3"} {
		dialer := net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(client), from))}
		conn, err := dialer.Dial("tcp", server.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}
	identified := "action=DUNNO" // on a port other than SMTP's, only sites are named
	if os.Geteuid() >= 1000 {
		identified = "action=PREPEND "
	}
	for _, c := range []struct{ client, server, want string }{
		{"127.0.0.2", "127.0.0.1", identified},
		{"127.0.0.3", "127.0.0.1", identified},
		{"127.0.0.4", "127.0.0.1", "action=DEFER "},
		{"127.0.0.2", "127.0.0.4", "action=DEFER "},
		{"::1", "::1", "action=DEFER "},
	} {
		const request = "client_address=%s\nclient_port=%d\nserver_address=%s\nserver_port=%d"
		got := askUserScript(t, fmt.Sprintf(request, c.client, from, c.server, server.Addr().(*net.TCPAddr).Port))
		if !strings.HasPrefix(got, c.want) {
			t.Errorf("from %s to %s: %q, want %q", c.client, c.server, got, c.want)
		}
	}
}

// TestUnknownClientOfSecondPass: a forward is not bounced because its connection cannot be found.
func TestUnknownClientOfSecondPass(t *testing.T) {
	got := askUserScript(t, "client_address=127.0.0.1\nclient_port=2\nserver_address=127.0.0.1\nserver_port=1")
	if !strings.HasPrefix(got, "action=DEFER ") {
		t.Errorf("got %q", got)
	}
}

// TestClientThatHasFinishedSending: a client such as nc -N is identified while it waits for the replies, but one that
// has gone is not taken for root.
func TestClientThatHasFinishedSending(t *testing.T) {
	server, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	to := server.Addr().(*net.TCPAddr)
	client, err := net.DialTCP("tcp", nil, to)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	const format = "client_address=127.0.0.1\nclient_port=%d\nserver_address=127.0.0.1\nserver_port=%d"
	request := fmt.Sprintf(format, client.LocalAddr().(*net.TCPAddr).Port, to.Port)
	connected := askUserScript(t, request)
	action, _, _ := strings.Cut(connected, ";") // The header ends with the date.
	if err := client.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if got := askUserScript(t, request); !strings.HasPrefix(got, action) || strings.HasPrefix(got, "action=DEFER ") {
		t.Errorf("after a shutdown: %q; before: %q", got, connected)
	}
	client.Close()
	if got := askUserScript(t, request); !strings.HasPrefix(got, "action=DEFER ") {
		t.Errorf("after it has closed its socket: %q", got)
	}
}

// TestAddressFamilies: an IPv6 client is found by its ports, but not in an IPv4 connection that has them.
func TestAddressFamilies(t *testing.T) {
	for address, found := range map[string]bool{"127.0.0.1:0": false, "[::1]:0": true} {
		t.Run(address, func(t *testing.T) {
			server, err := net.Listen("tcp", address)
			if err != nil {
				t.Skip(err)
			}
			defer server.Close()
			client, err := net.Dial("tcp", server.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			const request = "client_address=::1\nclient_port=%d\nserver_address=::1\nserver_port=%d"
			got := askUserScript(t, fmt.Sprintf(request, client.LocalAddr().(*net.TCPAddr).Port, server.Addr().(*net.TCPAddr).Port))
			if strings.HasPrefix(got, "action=DEFER ") == found {
				t.Errorf("got %q", got)
			}
		})
	}
}
