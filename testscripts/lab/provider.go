package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/textproto"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"blitiri.com.ar/go/spf"
	"github.com/rogpeppe/go-internal/testscript"
)

// Addresses of the simulated provider, and of the world beyond it.
const (
	providerAPI = "172.31.1.1:80"
	outsideMX   = "198.51.100.25:25"
	zoneServer  = "203.0.113.12:53" // web2, which serves the zones whichever server is the manager
)

// provider moves running servers into one of the networks of the script testscripts/lab/provider, until the test ends.
// From then on, "client visitor CMD..." runs a command on the internet, where private addresses are unreachable, and a
// request for http://172.31.1.1/ADDRESS/SERVER routes an address to a server. Mail to [198.51.100.25] is checked
// against the sender's SPF record, and the result is written to the file spf.
func (s *session) provider(ts *testscript.TestScript, neg bool, args []string) {
	never(ts, neg)
	usage(ts, len(args) > 1 && slices.Contains([]string{"routed", "switched", "nat", "single"}, args[0]), "provider routed|switched|nat|single SERVER...")
	if !s.rented {
		s.rented = true
		s.openProvider(ts)
	}
	ts.Check(s.lab.each(args[1:], func(v *Server) error { return s.askProvider("rent", args[0], v.name, fmt.Sprint(v.last)) }))
}

func (s *session) askProvider(args ...string) error {
	script := []string{"PATH=" + s.lab.bin() + ":" + os.Getenv("PATH"), "client", "testscripts/lab/provider"}
	return command(context.WithoutCancel(s.ctx), "env", append(script, args...)...)
}

func (s *session) openProvider(ts *testscript.TestScript) {
	outside := &Network{Name: s.lab.net.Name + "-out"}
	outside.Close()
	ts.Check(command(s.ctx, "ip", "netns", "add", outside.Name))
	ts.Defer(outside.Close)
	ts.Check(s.askProvider("open", outside.Name))
	ts.Defer(func() { ts.Check(s.askProvider("close")) })
	ts.Check(os.WriteFile(filepath.Join(s.lab.bin(), "visitor"), []byte("#!/bin/sh\nexec nsenter --net=/run/netns/"+outside.Name+" \"$@\"\n"), 0o755))
	listen := func(n *Network, address string) net.Listener {
		l, err := inside(n, func() (net.Listener, error) { return net.Listen("tcp4", address) })
		ts.Check(err)
		ts.Defer(func() { l.Close() })
		return l
	}

	api := http.NewServeMux()
	api.HandleFunc("/{address}/{server}", func(w http.ResponseWriter, r *http.Request) {
		if v := s.lab.servers[r.PathValue("server")]; v == nil {
			http.NotFound(w, r)
		} else if err := s.askProvider("assign", r.PathValue("address"), fmt.Sprint(v.last)); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		}
	})
	go http.Serve(listen(s.lab.net, providerAPI), api)

	mx, results := listen(outside, outsideMX), ts.MkAbs("spf")
	resolver := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) { return outside.dial(ctx, zoneServer) }}
	go func() {
		for conn, err := mx.Accept(); err == nil; conn, err = mx.Accept() {
			go receiveMail(conn, resolver, results)
		}
	}()
}

// receiveMail accepts messages, and writes the SPF result, the client's address and its HELO name to a file.
func receiveMail(conn net.Conn, resolver *net.Resolver, file string) {
	defer conn.Close()
	smtp, from, helo := textproto.NewConn(conn), conn.RemoteAddr().(*net.TCPAddr).IP, ""
	smtp.PrintfLine("220 mx.example.net ESMTP")
	for line, err := smtp.ReadLine(); err == nil && line != "QUIT"; line, err = smtp.ReadLine() {
		switch verb, rest, _ := strings.Cut(line, " "); verb {
		case "EHLO":
			helo = rest
		case "MAIL":
			result, _ := spf.CheckHostWithSender(from, helo, strings.Trim(strings.TrimPrefix(rest, "FROM:"), "<>"), spf.WithResolver(resolver))
			os.WriteFile(file, fmt.Appendln(nil, result, from, helo), 0o644)
		case "DATA":
			smtp.PrintfLine("354 continue")
			smtp.ReadDotBytes()
		}
		smtp.PrintfLine("250 ok")
	}
}
