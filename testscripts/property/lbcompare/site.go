package lbcompare

import (
	"cmp"
	"crypto/sha256"
	"embed"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"text/template"
	"time"

	"golang.org/x/net/websocket"

	"iwx/lib/site/vhost"
)

//go:embed apache.conf nginx.conf
var configurations embed.FS

// Site has the values that the configurations need.
type Site struct {
	Dir         string // where the web server finds the files (default: where they are written)
	Bind        string // "ADDRESS:" if nginx may not listen on all addresses
	Manager     string // the addresses from which the balancer connects, which /cluster/ admits
	Client      string // the client's address, which /office/ admits and /banned/ refuses
	Application string // ADDRESS:PORT
}

// write writes the configurations and their files to dir. Each setting is NAME=VALUE, for a field of Site.
func write(dir string, settings []string) error {
	values := map[string]string{}
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		values[name] = value
	}
	site := Site{cmp.Or(values["Dir"], dir), values["Bind"], values["Manager"], values["Client"], values["Application"]}
	certificate, err := vhost.SelfSigned([]string{"shop.example"}, time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour))
	if err != nil {
		return err
	}
	files := map[string]string{
		"tls.pem":       string(certificate),
		"tls.nginx":     fmt.Sprintf("ssl_certificate %[1]s/tls.pem;\nssl_certificate_key %[1]s/tls.pem;\n", site.Dir),
		"www/large.txt": strings.Repeat("A line of a large file.\n", 50_000),
	}
	for _, name := range []string{".", "dir", "cluster", "office", "banned", "café +"} {
		files["www/"+name+"/index.html"] = "the page of " + name + "\n"
	}
	for _, name := range []string{"apache.conf", "nginx.conf"} {
		parsed, err := template.ParseFS(configurations, name)
		if err != nil {
			return err
		}
		var text strings.Builder
		if err := parsed.Execute(&text, site); err != nil {
			return err
		}
		files[name] = text.String()
	}
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// serveApplication runs the application behind the reverse proxy. It answers with what it has received.
func serveApplication(addr string) error {
	echo := websocket.Handler(func(conn *websocket.Conn) {
		var message string
		for websocket.Message.Receive(conn, &message) == nil {
			_ = websocket.Message.Send(conn, message+"\n"+describe(conn.Request())) // The client notices a failure.
		}
	})
	return http.ListenAndServe(addr, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/socket":
			echo.ServeHTTP(w, r)
			return
		case "/login":
			w.Header()["Set-Cookie"] = []string{"a=1; Path=/", "b=2; HttpOnly"}
			http.Redirect(w, r, "http://"+r.Host+"/home", http.StatusSeeOther)
			return
		case "/error":
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		body, err := io.ReadAll(r.Body)
		if err != nil {
			fmt.Fprintln(w, "error:", err)
		}
		_ = http.NewResponseController(w).Flush() // A Content-Length would count the headers that may differ.
		fmt.Fprintf(w, "%sreceived body: %d bytes, %x\n", describe(r), len(body), sha256.Sum256(body))
	}))
}

// describe returns a line for the request, and one for each of its headers.
func describe(r *http.Request) string {
	text := fmt.Sprintf("received request: %s %s %s\n", r.Method, r.Host, r.RequestURI)
	for name, values := range r.Header {
		if name != "Sec-Websocket-Key" { // It is random.
			text += fmt.Sprintf("received %s: %s\n", strings.ToLower(name), strings.Join(values, ", "))
		}
	}
	return text
}
