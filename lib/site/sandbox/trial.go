package sandbox

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"

	"iwx/lib/site/visit"
	"iwx/lib/sys/panics"
)

// FrontPage requests the front page of a site from the web application at a port, as the web server would, and follows
// redirects within the site's names, of which the first is its domain. A loop ends with its last redirect, since a browser
// may well get further. With an error, the answer has the URL that failed.
func FrontPage(ctx context.Context, port int, names []string) (visit.Answer, error) {
	visitor := visit.Visitor{
		Names:   names,
		Header:  http.Header{"User-Agent": {"iwx-sited"}},
		Dial:    func(context.Context, bool) (net.Conn, error) { return dialPort(port) },
		Proxied: true,
	}
	answer, err := visitor.Follow(ctx, &url.URL{Scheme: "http", Host: names[0], Path: "/"})
	if errors.Is(err, visit.ErrLoop) {
		return answer, nil
	}
	return answer, err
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
