package sandbox

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"

	"iwx/lib/sys/panics"
)

// FrontPage requests the front page of a site from the web application at a port, as the web server would, and returns
// the status of the response. If the application insists on HTTPS, it asks again as a visitor who uses that.
func FrontPage(ctx context.Context, port int, domain string) (status int, err error) {
	response, err := request(ctx, port, domain, "http")
	if err == nil && strings.HasPrefix(response.Header.Get("Location"), "https://"+domain+"/") {
		response, err = request(ctx, port, domain, "https")
	}
	if err != nil {
		return 0, err
	}
	return response.StatusCode, nil
}

// request returns the response to GET /, with its body closed.
func request(ctx context.Context, port int, domain, scheme string) (*http.Response, error) {
	const longest = 256 << 10 // bytes of the headers, and of the body
	get, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+domain+"/", nil)
	if err != nil {
		return nil, err
	}
	get.Header.Set("User-Agent", "iwx-sited")
	get.Header.Set("Accept", "*/*")
	get.Header.Set("X-Forwarded-For", "127.0.0.1")
	get.Header.Set("X-Forwarded-Host", domain)
	get.Header.Set("X-Forwarded-Proto", scheme)
	transport := &http.Transport{
		DialContext:            func(context.Context, string, string) (net.Conn, error) { return dialPort(port) },
		DisableKeepAlives:      true,
		DisableCompression:     true,
		MaxResponseHeaderBytes: longest,
	}
	response, err := transport.RoundTrip(get)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.ContentLength > 0 { // Otherwise the application logs a broken pipe. A stream might never end.
		_, _ = io.CopyN(io.Discard, response.Body, longest)
	}
	return response, nil
}

// awaitAdmission blocks until a byte arrives from the daemon, or until ctx ends. If the daemon exits without sending one,
// the visitors stay with the previous release.
func awaitAdmission(ctx context.Context, admission io.Reader) error {
	read := panics.Start(func() error {
		_, err := io.ReadFull(admission, make([]byte, 1))
		return err
	})
	select {
	case err := <-read:
		if err == nil {
			return nil
		}
		<-ctx.Done()
	case <-ctx.Done():
	}
	return ctx.Err()
}
