package sandbox

import (
	"bufio"
	"bytes"
	"hash/maphash"
	"io"
	"net/http"
	"sync"
	"time"
)

// Probe marks a request with which the page cache asks whether a site admits a visitor. It is a word in X-Iwx-Client.
const Probe = "probe"

// refusals remembers the requests that an application has refused, as security plugins do for banned addresses. Apache
// answers the page cache's probes without running the application, so the relay has to answer these.
type refusals struct {
	mu   sync.Mutex
	seed maphash.Seed
	keys [4096]uint64 // A later refusal may take the place of an earlier one.
}

// keyOf returns a number for the client and the path of a request that has come through the page cache, or else 0.
func (r *refusals) keyOf(head []byte) (key uint64, isProbe bool) {
	head, _, _ = bytes.Cut(head, []byte("\r\n\r\n"))
	_, client, _ := bytes.Cut(head, []byte("\nX-Iwx-Client: "))
	client, _, _ = bytes.Cut(client, []byte("\r"))
	end := bytes.IndexAny(head, "?\r")
	if isProbe = bytes.Contains(client, []byte(Probe)); !isProbe && !bytes.Contains(head, []byte("\nX-Iwx-Why: ")) || end < 0 {
		return 0, false
	}
	address := client[bytes.LastIndexByte(client, ' ')+1:]
	return maphash.Bytes(r.seed, head[:end]) ^ maphash.Bytes(r.seed, address), isProbe
}

// pageOf returns a number for the URL of a request. It is recorded while the page takes too long for the cache to fetch.
func (r *refusals) pageOf(head []byte) uint64 {
	line, _, _ := bytes.Cut(head, []byte("\r"))
	return maphash.Bytes(r.seed, line)
}

// answer returns the status with which the relay answers a probe itself, or "".
func (r *refusals) answer(key uint64, head []byte) string {
	if r.has(key) {
		return "403 Forbidden"
	}
	if bytes.Contains(head, []byte("\nX-Iwx-Probe: new\r")) && r.has(r.pageOf(head)) {
		return "408 Request Timeout"
	}
	return ""
}

// time records whether a visitor's own request is slow. Call done at its end.
func (r *refusals) time(head []byte) (done func()) {
	page := r.pageOf(head)
	timer := time.AfterFunc(fetchLimit-time.Second, func() { r.set(page, true) })
	return func() { r.set(page, !timer.Stop()) }
}

// note records the status line of the response to a visitor's own request.
func (r *refusals) note(key uint64, response []byte) {
	r.set(key, bytes.HasPrefix(response, []byte("HTTP/1.1 4")) && !bytes.HasPrefix(response, []byte("HTTP/1.1 404 ")))
}

func (r *refusals) set(key uint64, refused bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if slot := &r.keys[key%uint64(len(r.keys))]; refused {
		*slot = key
	} else if *slot == key {
		*slot = 0
	}
}

func (r *refusals) has(key uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.keys[key%uint64(len(r.keys))] == key
}

// judgeCall reads the response to an XML-RPC call, and marks it for the limit on logins unless it has a fault. The status
// is 200 either way. It returns the head, followed by what it has read of the body.
func judgeCall(head []byte, rest io.Reader) []byte {
	const most = 1 << 20
	start, _ := io.ReadAll(io.LimitReader(rest, most)) // An incomplete response fails below.
	whole := append(head, start...)
	response, err := http.ReadResponse(bufio.NewReader(bytes.NewReader(whole)), nil)
	if err != nil {
		return whole
	}
	if body, err := io.ReadAll(response.Body); err != nil || !bytes.Contains(body, []byte("</methodResponse>")) || bytes.Contains(body, []byte(">faultCode<")) {
		return whole
	}
	return bytes.Replace(whole, []byte("\n"), []byte("\nX-Iwx-Succeeded: 1\r\n"), 1)
}
