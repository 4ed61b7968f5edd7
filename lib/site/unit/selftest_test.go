package unit

import (
	"encoding/json"
	"net"
	"testing"
)

// A ping that a reload of the daemon cuts off must not fail the self-test, which would evict the server.
func TestPingOutlastsReload(t *testing.T) {
	var u Units
	u.SiteRun = t.TempDir()
	listener, err := net.Listen("unix", u.ControlSocket())
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		for reloaded := false; ; reloaded = true {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			if json.NewDecoder(conn).Decode(new([]string)) == nil && reloaded {
				json.NewEncoder(conn).Encode("")
			}
			conn.Close()
		}
	}()
	if err := u.Ping(t.Context()); err != nil {
		t.Errorf("during a reload: %v", err)
	}
	listener.Close()
	if u.Ping(t.Context()) == nil {
		t.Error("a stopped daemon responds")
	}
}
