package sandbox

import (
	"bytes"
	"cmp"
	"net/http"
	"slices"
	"strconv"

	"iwx/lib/sys/input"
)

// localURL matches the start of a URL that leads to this server. Its groups are all up to the port, and the port.
var localURL = input.Pattern(`^(https?://(?:localhost|127\.0\.0\.1|0\.0\.0\.0|\[::1?\]):(\d+))(?:[/?#]|$)`)

// publishLocation changes a redirect to the application's own port into one to the address that the visitor has used.
// Next.js builds its redirects that way, whatever the request's Host says. The web server cannot correct them, because it
// does not know the port. data has the response as far as it has been read.
func publishLocation(data []byte, request *http.Request, response *http.Response, port int) []byte {
	location := response.Header.Get("Location")
	if location == "" || request.Host == "" {
		return data
	}
	found := localURL().FindStringSubmatch(location)
	if found == nil || found[2] != strconv.Itoa(port) {
		return data
	}
	head, _, _ := bytes.Cut(data, []byte("\n\r\n"))
	if !bytes.HasPrefix(head, []byte("HTTP/1.")) { // The start has been sent already.
		return data
	}
	public := cmp.Or(request.Header.Get("X-Forwarded-Proto"), "http") + "://" + request.Host
	changed := bytes.ReplaceAll(head, []byte(": "+location), []byte(": "+public+location[len(found[1]):]))
	return slices.Concat(changed, data[len(head):])
}
