package vhost

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"iwx/lib/sys/process"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/testenv"
)

func TestChooseOldProcesses(t *testing.T) {
	const second, minute, never = time.Second, time.Minute, -1
	type process struct{ age, sinceTransfer time.Duration }
	tests := []struct {
		name        string
		processes   []process // their PIDs count from 1, and the limit is 3
		reloadWaits bool
		starved     time.Duration
		longestWait time.Duration
		want        []int
	}{
		{name: "room to spare", processes: []process{{9 * minute, never}, {5 * time.Hour, 0}}},
		{name: "the limits of age", processes: []process{{10 * minute, never}, {6 * time.Hour, 0}}, want: []int{2, 1}},
		{name: "quiet time counts from the last transfer", processes: []process{{time.Hour, 9 * minute}, {time.Hour, 10 * minute}}, want: []int{2}},
		{name: "a request may take longer", processes: []process{{29 * minute, never}, {30 * minute, never}}, longestWait: 30 * minute, want: []int{2}},
		{name: "but not if there are too many", processes: []process{{11 * minute, never}, {0, never}, {0, never}}, longestWait: time.Hour, want: []int{1}},
		{name: "slow requests have their grace", processes: []process{{59 * second, never}, {second, never}, {0, never}}, reloadWaits: true},
		{name: "no more than necessary", processes: []process{{time.Hour, 0}, {2 * minute, never}, {3 * minute, never}}, want: []int{3}},
		{name: "a finished transfer is no excuse", processes: []process{{5 * minute, 2 * minute}, {second, never}, {0, never}}, want: []int{1}},
		{name: "transfers stay while no reload waits", processes: []process{{time.Hour, 0}, {time.Hour, 0}, {time.Hour, 0}}},
		{name: "young transfers hold a reload up", processes: []process{{9 * minute, 0}, {minute, 0}, {minute, 0}}, reloadWaits: true},
		{name: "the oldest transfer gives way", processes: []process{{11 * minute, 0}, {time.Hour, 0}, {minute, 0}}, reloadWaits: true, want: []int{2}},
		{name: "but not if a quiet process soon will", processes: []process{{time.Hour, 0}, {time.Hour, 0}, {second, never}}, reloadWaits: true},
		{name: "visitors wait briefly", processes: []process{{minute, 0}, {second, never}}, starved: 2 * second},
		{name: "visitors get one slot", processes: []process{{minute, 0}, {5 * second, never}, {second, never}}, starved: 3 * second, want: []int{2}},
	}
	now := time.Now()
	for _, test := range tests {
		var h history
		if test.starved > 0 {
			h.Starved = now.Add(-test.starved)
		}
		for i, p := range test.processes {
			a := &aging{oldProcess: oldProcess{pid: i + 1}, Since: now.Add(-p.age)}
			if p.sinceTransfer != never {
				a.Transfer = now.Add(-p.sinceTransfer)
			}
			h.Processes = append(h.Processes, a)
		}
		h.noteLongestWait(func() time.Duration { return test.longestWait }, now)
		var got []int
		for _, ending := range h.choose(3, Pressure{Now: now, Grace: minute, ReloadWaits: test.reloadWaits}) {
			got = append(got, ending.PID)
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: ended %v, want %v", test.name, got, test.want)
		}
	}
}

func TestWhatCountsAsTransfer(t *testing.T) {
	const pings, upload, slowReader = 0, 1, 2
	var h history
	start := time.Now()
	h.follow([]oldProcess{{id: "pings", connections: []uint32{1, 2}}, {id: "upload", connections: []uint32{3}}, {id: "reader", connections: []uint32{4}}}, start)
	h.sample(map[uint32]sockets.TCP{1: {Moved: 1e6}, 2: {}, 3: {}, 4: {}}, start)
	h.sample(map[uint32]sockets.TCP{1: {Moved: 1e6 + 900}, 2: {Moved: 900}, 3: {Moved: 1000}, 4: {Unsent: 1}}, start.Add(2*time.Second))
	for i, want := range map[int]bool{pings: false, upload: true, slowReader: true} {
		if a := h.Processes[i]; a.Transfer.IsZero() == want {
			t.Errorf("%s: a transfer is %t", a.ID, !want)
		}
	}
}

func TestSlotLimits(t *testing.T) {
	const text = `
<IfModule mpm_event_module>
	ServerLimit 64
	MaxRequestWorkers 400
</IfModule>
MaxRequestWorkers 150
`
	for prefork, want := range map[bool][]int{false: {64}, true: {150}} {
		if got := slotLimits([]byte(text), prefork); !slices.Equal(got, want) {
			t.Errorf("prefork %t: got %v, want %v", prefork, got, want)
		}
	}
}

// TestOnlyVisitorsMakeAProcessOld uses this process as the web server's child. On a kernel without Multipath TCP, both
// cases use plain TCP.
func TestOnlyVisitorsMakeAProcessOld(t *testing.T) {
	for name, multipath := range map[string]bool{"TCP": false, "MPTCP": true} {
		t.Run(name, func(t *testing.T) {
			var config net.ListenConfig
			config.SetMultipathTCP(multipath)
			checkOnlyVisitorsCount(t, config)
		})
	}
}

func checkOnlyVisitorsCount(t *testing.T, config net.ListenConfig) {
	listen := func() net.Listener {
		listener, err := config.Listen(t.Context(), "tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { listener.Close() })
		return listener
	}
	connect := func(to net.Listener) net.Conn {
		conn, err := net.Dial("tcp", to.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	web, database := listen(), listen()
	var h history
	look := func() []oldProcess {
		p := processes{listeners: []sockets.TCP{{At: web.Addr().(*net.TCPAddr).AddrPort()}}}
		if err := p.add(process.Process{PID: os.Getpid()}, nil, &h); err != nil {
			t.Fatal(err)
		}
		h.follow(p.old, time.Now())
		return p.old
	}

	connect(database)
	visitor := connect(web)
	if old := look(); old != nil {
		t.Errorf("with only its own connections: %v", old)
	}
	accepted, err := web.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()
	if old := look(); len(old) != 1 || len(old[0].connections) != 1 {
		t.Errorf("with a visitor: %v", old)
	}
	_ = visitor.(*net.TCPConn).SetLinger(0)
	visitor.Close()
	_, _ = accepted.Read(make([]byte, 1)) // This waits for the reset.
	if old := look(); len(old) != 1 || len(old[0].connections) != 0 {
		t.Errorf("after the visitor has reset the connection: %v", old)
	}
}

func TestLongestTimeout(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"Timeout 300\n\tProxyTimeout 1800\n":                        30 * time.Minute,
		"ProxyPass / http://app/ connectiontimeout=99 timeout=90":   90 * time.Second,
		"location / { fastcgi_read_timeout 1h; }":                   time.Hour,
		"proxy_read_timeout 500ms; uwsgi_read_timeout 20m;":         20 * time.Minute,
		"proxy_read_timeout 99999999999999999999d;":                 transferLimit,
		"# ProxyTimeout 60\nKeepAliveTimeout 5\nsend_timeout 1h;\n": 0,
	} {
		if got := longestTimeout(text); got != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func TestLongestWaitCoversAllVirtualHosts(t *testing.T) {
	for name, s := range installed(t) {
		setting := "ProxyTimeout %d\n"
		if s.Syntax == "nginx" {
			setting = "proxy_read_timeout %ds;\n"
		}
		if got := s.longestWait(); got != quietLimit {
			t.Errorf("%s without timeouts: %s", name, got)
		}
		for i, file := range []string{s.File("shop.example"), filepath.Join(filepath.Dir(s.File("")), "by-hand.conf")} {
			seconds := 1800 + i
			write(t, file, fmt.Sprintf(setting, seconds))
			if got := s.longestWait(); got != time.Duration(seconds)*time.Second {
				t.Errorf("%s: %s", file, got)
			}
		}
	}
}

// TestSilentRequestOutlastsReload runs the real web servers in front of an application that never answers.
func TestSilentRequestOutlastsReload(t *testing.T) {
	hosts := map[string]string{
		"apache": "LoadModule proxy_module /usr/lib/apache2/modules/mod_proxy.so\n" +
			"LoadModule proxy_http_module /usr/lib/apache2/modules/mod_proxy_http.so\n" +
			"Listen %s\nProxyPass / http://%s/\nProxyTimeout 1800\n",
		"nginx": "server { listen %s; location / { proxy_pass http://%s; proxy_read_timeout 30m; } }\n",
	}
	for name, s := range installed(t) {
		t.Run(name, func(t *testing.T) {
			application, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer application.Close()
			at := testenv.FreePort(t, "127.0.0.1").String()
			write(t, filepath.Join(filepath.Dir(s.File("")), "by-hand.conf"), fmt.Sprintf(hosts[s.Syntax], at, application.Addr()))
			write(t, s.aging, "{}")
			start(t, s)
			visitor, err := net.Dial("tcp", at)
			if err != nil {
				t.Fatal(err)
			}
			defer visitor.Close()
			fmt.Fprint(visitor, "GET / HTTP/1.0\r\n\r\n")
			request, err := application.Accept()
			if err != nil {
				t.Fatal(err)
			}
			defer request.Close()
			if err := s.Reload(t.Context()); err != nil {
				t.Fatal(err)
			}

			now := time.Now()
			endAfter := func(passed time.Duration) []Ending {
				endings, err := s.EndOld(Pressure{Now: now.Add(passed), Grace: time.Minute})
				if err != nil {
					t.Fatal(err)
				}
				return endings
			}
			testenv.Until(t, "the worker is old", func() bool { return endAfter(0) == nil && len(s.readHistory().Processes) == 1 })
			if endings := endAfter(29 * time.Minute); endings != nil {
				t.Errorf("before the timeout: %v", endings)
			}
			if endings := endAfter(30 * time.Minute); len(endings) != 1 || endings[0].Connections != 1 {
				t.Errorf("after the timeout: %v", endings)
			}
		})
	}
}
