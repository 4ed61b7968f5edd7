// Package webcompare sends the same generated requests to a stock Apache and to a site, and compares the responses.
// IWX_WEB_SEED chooses other requests, and IWX_WEB_REQUESTS their number.
package webcompare

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const usage = `usage: webcompare record ADDR HOST FILE        save the responses of the stock server
       webcompare apache|nginx ADDR HOST FILE  compare those of own.example or limited.example with them
       webcompare record-visitors|visitors ADDR HOST FILE  the same for a cached site, with several identities
       webcompare stall ADDR HOST PATH         start 60 downloads, read none, and request a page
       webcompare endless ADDR HOST PATH       send an endless body over HTTP/2, and expect status 413`

const uploadLimit = 2 << 20 // post_max_size of the sites

// Main runs the command, and returns its exit code.
func Main(args []string, stderr io.Writer) int {
	if err := run(args); err != nil {
		fmt.Fprintln(stderr, err)
		return 1
	}
	return 0
}

// exchange is a request with its response. Text has the headers and the body, which for PHP shows what it saw.
type exchange struct {
	Request request
	Status  int
	Text    string
	hit     bool // the page cache has answered
}

func run(args []string) error {
	if len(args) != 4 {
		return errors.New(usage)
	}
	verb, s, file := args[0], newServer(args[1], args[2]), args[3]
	var stock []exchange
	switch verb {
	case "stall":
		return s.stall(file)
	case "endless":
		return s.endless(file)
	case "record", "record-visitors":
		seed, _ := strconv.ParseUint(os.Getenv("IWX_WEB_SEED"), 10, 64)
		n, _ := strconv.Atoi(os.Getenv("IWX_WEB_REQUESTS"))
		list := generate(seed, cmp.Or(n, 150))
		if verb == "record-visitors" {
			list = generateVisits(seed, cmp.Or(n, 600))
		}
		for _, r := range list {
			e, err := s.ask(r)
			if err != nil {
				return fmt.Errorf("%+v: %w", r, err)
			}
			stock = append(stock, e)
		}
		text, err := json.Marshal(stock)
		return errors.Join(err, os.WriteFile(file, text, 0o644))
	}
	text, err := os.ReadFile(file)
	failures := []error{err, json.Unmarshal(text, &stock)}
	if verb == "visitors" {
		return errors.Join(append(failures, s.compareVisits(stock))...)
	}
	for _, want := range stock {
		got, err := s.ask(want.Request)
		if err != nil || !acceptable(want, got, verb == "nginx", s.host == "limited.example") {
			failures = append(failures, fmt.Errorf("%s %s %+v: %v\n\twant %d %s\n\tgot  %d %s", verb, s.host, want.Request, err, want.Status, want.Text, got.Status, got.Text))
		}
	}
	for size, want := range map[int]int{uploadLimit: http.StatusOK, uploadLimit + 1: 413, 4 * uploadLimit: 413} {
		if got, err := s.ask(request{Method: "PUT", Path: "/echo.php", Size: size, Chunked: true, H2: true}); got.Status != want {
			failures = append(failures, fmt.Errorf("%s %s: %d bytes: status %d, want %d: %v", verb, s.host, size, got.Status, want, err))
		}
	}
	return errors.Join(failures...)
}

// acceptable reports whether two responses agree, or differ as the table in iwx-htaccess(7) says.
func acceptable(want, got exchange, nginx, limited bool) bool {
	path := func(pattern string) bool { return regexp.MustCompile(pattern).MatchString(want.Request.Path) }
	switch {
	case path(`env$|^/\.git/|^/config|db\.inc`): // hidden files and source code
		return got.Status == http.StatusForbidden
	case limited && path(`^/rewritten/`), limited && nginx && path(`^/(about|rules|locked)`): // ignored rules
		return got.Status < 500
	case limited && nginx && path(`\.jpg/more`):
		return strings.Contains(got.Text, "text/html") && got.Status == http.StatusOK
	case limited && nginx && path(`^/missing\.php`):
		return got.Status == http.StatusNotFound
	case limited && nginx && got.Status == http.StatusMethodNotAllowed: // static files and directories
		return want.Request.Method != "GET" && want.Request.Method != "HEAD" && !strings.Contains(want.Text, "charset=UTF-8")
	case nginx && path(`%00`):
		want.Status = http.StatusBadRequest
	case !limited && !nginx && path(`^//`):
		want.Text = strings.Replace(want.Text, "|//", "|/", 1)
	}
	return got.Status == want.Status && got.Text == want.Text
}

type server struct {
	host       string
	transports map[client]*http.Transport
}

// client is what a request needs of its connection.
type client struct{ h2, office bool }

func newServer(addr, host string) *server {
	s := &server{host, map[client]*http.Transport{}}
	for _, c := range []client{{false, false}, {true, false}, {false, true}, {true, true}} {
		from := map[bool]net.IP{false: net.IPv4(127, 0, 0, 9), true: net.IPv4(127, 0, 0, 10)}[c.office]
		s.transports[c] = &http.Transport{
			ForceAttemptHTTP2: c.h2, DisableCompression: true, ResponseHeaderTimeout: time.Minute,
			ExpectContinueTimeout: 100 * time.Millisecond,                // nginx ignores the header in HTTP/2
			TLSClientConfig:       &tls.Config{InsecureSkipVerify: true}, // the test's own certificate
			DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
				dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: from}}
				return dialer.DialContext(ctx, network, net.JoinHostPort(addr, "443"))
			},
		}
	}
	return s
}

func (s *server) send(r request) (*http.Response, error) {
	body := make([]byte, r.Size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(body) // it cannot fail
	out, err := http.NewRequest(r.Method, "https://"+s.host+r.Path+r.Query, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	out.Header["Idempotency-Key"] = nil // retry if the server has just closed an idle connection
	if r.Chunked {
		out.ContentLength = -1
	}
	if r.Gzip {
		out.Header.Set("Accept-Encoding", "gzip")
	}
	name, value, _ := strings.Cut(r.Header, ": ")
	if r.Header = ""; value == "current" {
		first, err := s.send(r)
		if err != nil {
			return nil, err
		}
		_, _ = io.Copy(io.Discard, first.Body) // only the header matters
		first.Body.Close()
		value = first.Header.Get("ETag")
	}
	if value != "" {
		out.Header[name] = strings.Split(value, "\n")
	}
	return s.transports[client{r.H2, r.Office}].RoundTrip(out)
}

func (s *server) ask(r request) (exchange, error) {
	response, err := s.send(r)
	if err != nil {
		return exchange{}, err
	}
	defer response.Body.Close()
	e := exchange{r, response.StatusCode, strings.TrimPrefix(response.Header.Get("Location"), "https://"+s.host), response.Header.Get("X-Iwx-Cache") == "hit"}
	var content io.Reader = response.Body
	if response.Header.Get("Content-Encoding") == "gzip" && r.Method != "HEAD" {
		if content, err = gzip.NewReader(content); err != nil {
			return e, err
		}
	}
	body, err := io.ReadAll(content)
	if e.Status >= 300 && response.Header.Get("X-Test") == "" { // each server words its own pages
		return e, err
	}
	for _, name := range []string{"Content-Type", "Content-Range", "Content-Encoding", "Cache-Control", "Set-Cookie", "X-Test"} {
		if values := response.Header.Values(name); values != nil && (name != "Content-Encoding" || len(body) > 1000) {
			e.Text += fmt.Sprint(" ", name, values)
		}
	}
	if len(body) > 1000 {
		body = fmt.Appendf(nil, "%.8x", sha256.Sum256(body))
	}
	e.Text += " " + strings.ReplaceAll(string(body), s.host, "HOST")
	return e, err
}

// stall fails unless the site still serves a page while many visitors are slow to download a file.
func (s *server) stall(path string) error {
	const downloads = 60
	for i := range downloads + 1 {
		if i == downloads {
			path = "/"
		}
		response, err := s.send(request{Method: "GET", Path: path})
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("%s during %d downloads: %s", path, i, response.Status)
		}
	}
	return nil
}

// endless fails unless an endless body gets status 413. curl 7.88 misses an HTTP/2 response that ends its upload.
func (s *server) endless(path string) error {
	client := http.Client{Transport: s.transports[client{h2: true}], Timeout: 2 * time.Minute}
	response, err := client.Post("https://"+s.host+path, "application/octet-stream", rand.NewChaCha8([32]byte{}))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusRequestEntityTooLarge || response.ProtoMajor != 2 {
		return fmt.Errorf("endless body: %s %s", response.Proto, response.Status)
	}
	return nil
}
