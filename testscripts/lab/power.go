package main

import (
	"fmt"
	"net"
	"net/http"

	"github.com/rogpeppe/go-internal/testscript"
)

// powerSocket serves HTTP on a Unix socket until the script ends. /on/SERVER and /off/SERVER switch a server's power,
// and /status/SERVER does nothing. The reply is 1 if the server is then on, and 0 otherwise.
func (s *session) powerSocket(ts *testscript.TestScript, neg bool, args []string) {
	never(ts, neg)
	usage(ts, len(args) == 1, "power-socket FILE")
	l, err := net.Listen("unix", ts.MkAbs(args[0]))
	ts.Check(err)
	ts.Defer(func() { l.Close() })
	mux := http.NewServeMux()
	for name, server := range s.lab.servers {
		mux.HandleFunc("/{action}/"+name, func(w http.ResponseWriter, r *http.Request) {
			switch r.PathValue("action") {
			case "off":
				server.Cut()
			case "on":
				if err := server.On(s.ctx); err != nil {
					http.Error(w, err.Error(), http.StatusInternalServerError)
				}
			}
			server.mu.Lock()
			defer server.mu.Unlock()
			fmt.Fprintln(w, map[bool]int{true: 1}[server.kernel != nil])
		})
	}
	go http.Serve(l, mux)
}
