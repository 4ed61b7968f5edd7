package sandbox

import (
	"bytes"
	"hash/maphash"
	"sync"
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

// note records the status line of the response to a visitor's own request.
func (r *refusals) note(key uint64, response []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch slot := &r.keys[key%uint64(len(r.keys))]; {
	case bytes.HasPrefix(response, []byte("HTTP/1.1 4")) && !bytes.HasPrefix(response, []byte("HTTP/1.1 404 ")):
		*slot = key
	case *slot == key:
		*slot = 0
	}
}

func (r *refusals) has(key uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.keys[key%uint64(len(r.keys))] == key
}
