// Package visit requests the pages of a site as a visitor would, but from a server that the caller names. It never looks a
// name up, and follows a redirect only within the site's own names, so no request goes anywhere else.
package visit

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
)

const (
	maxRedirects = 10
	maxBytes     = 256 << 10 // of a response's headers, and of its body
)

// ErrLoop is the error of Follow if the redirects do not end.
var ErrLoop = errors.New("it redirects in a loop")

// Visitor requests the pages of one site. The context of a call is its only time limit.
type Visitor struct {
	Names  []string    // of the site, in lower case; "*.example.com" stands for every name below example.com
	Header http.Header // is sent with every request
	Keep   int         // bytes of the body that Answer.Start gets

	// Dial connects to the server. secure is true for an https URL.
	Dial func(ctx context.Context, secure bool) (net.Conn, error)

	// Proxied says that the server is an application behind the web server. It gets plain HTTP, with the X-Forwarded
	// headers that the web server would add.
	Proxied bool

	// Offloaded says that a CDN ends TLS for the site. An https URL is requested with plain HTTP and X-Forwarded-Proto.
	Offloaded bool
}

// Answer is a response with at most the beginning of its body.
type Answer struct {
	URL    *url.URL // that was requested last
	Status int
	Header http.Header
	Start  []byte // of the body; see Visitor.Keep
}

// Get requests one URL, and does not follow a redirect.
func (v *Visitor) Get(ctx context.Context, address *url.URL) (Answer, error) {
	return v.request(ctx, address, nil)
}

// Follow requests a URL, and follows redirects within the site's names, with the cookies that they set. A redirect to another
// host or port is the final answer. With an error, the answer has only the URL that failed, except that ErrLoop comes with the
// last redirect.
func (v *Visitor) Follow(ctx context.Context, address *url.URL) (Answer, error) {
	jar, err := cookiejar.New(nil)
	if err != nil {
		return Answer{URL: address}, err
	}
	for redirects := 0; ; redirects++ {
		answer, err := v.request(ctx, address, jar)
		if err != nil {
			return answer, err
		}
		address = answer.Target()
		if address == nil || !v.Owns(address) {
			return answer, nil
		}
		if redirects == maxRedirects {
			return answer, ErrLoop
		}
	}
}

// Target returns the URL that an answer redirects to, or nil.
func (a Answer) Target() *url.URL {
	location := a.Header.Get("Location")
	if a.Status/100 != 3 || location == "" {
		return nil
	}
	target, err := a.URL.Parse(location)
	if err != nil {
		return nil
	}
	target.User, target.Fragment = nil, ""
	return target
}

// Owns reports whether a URL is one of the site's, with HTTP or HTTPS at the usual port.
func (v *Visitor) Owns(address *url.URL) bool {
	usual := map[string]string{"http": "80", "https": "443"}[address.Scheme]
	if usual == "" || address.Port() != "" && address.Port() != usual {
		return false
	}
	host := strings.ToLower(address.Hostname())
	for _, name := range v.Names {
		suffix, wildcard := strings.CutPrefix(name, "*")
		if host == name || wildcard && strings.HasSuffix(host, suffix) {
			return true
		}
	}
	return false
}

// request sends one GET. jar may be nil.
func (v *Visitor) request(ctx context.Context, address *url.URL, jar http.CookieJar) (Answer, error) {
	answer := Answer{URL: address}
	get, err := v.newRequest(ctx, address)
	if err != nil {
		return answer, err
	}
	if jar != nil {
		for _, cookie := range jar.Cookies(address) {
			get.AddCookie(cookie)
		}
	}
	secure := address.Scheme == "https" && !v.Offloaded
	transport := &http.Transport{
		DialContext:            func(ctx context.Context, _, _ string) (net.Conn, error) { return v.Dial(ctx, secure) },
		TLSClientConfig:        &tls.Config{InsecureSkipVerify: true}, // The caller has chosen the server, and sends it no secret.
		DisableKeepAlives:      true,
		DisableCompression:     true,
		MaxResponseHeaderBytes: maxBytes,
	}
	defer transport.CloseIdleConnections() // This also ends a handshake that outlasts ctx.
	response, err := transport.RoundTrip(get)
	if err != nil {
		return answer, err
	}
	defer response.Body.Close()
	answer.Start, _ = io.ReadAll(io.LimitReader(response.Body, int64(v.Keep))) // A body that breaks off is just short.
	if response.ContentLength > 0 {                                            // Otherwise the application logs a broken pipe. A stream might never end.
		_, _ = io.CopyN(io.Discard, response.Body, maxBytes)
	}
	if jar != nil {
		jar.SetCookies(address, response.Cookies())
	}
	answer.Status, answer.Header = response.StatusCode, response.Header
	return answer, nil
}

func (v *Visitor) newRequest(ctx context.Context, address *url.URL) (*http.Request, error) {
	get, err := http.NewRequestWithContext(ctx, http.MethodGet, address.String(), nil)
	if err != nil {
		return nil, err
	}
	if v.Header != nil {
		get.Header = v.Header.Clone()
	}
	get.Header.Set("Accept", "*/*")
	if v.Offloaded && address.Scheme == "https" {
		get.Header.Set("X-Forwarded-Proto", "https")
		get.URL.Scheme = "http"
	}
	if v.Proxied {
		get.Header.Set("X-Forwarded-For", "127.0.0.1")
		get.Header.Set("X-Forwarded-Host", address.Host)
		get.Header.Set("X-Forwarded-Proto", address.Scheme)
		get.URL.Scheme = "http"
	}
	return get, nil
}
