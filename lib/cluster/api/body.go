package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"sync"
	"time"
	"unicode/utf8"

	"iwx/lib/cluster"
	"iwx/lib/sys/host"
)

// Limits of the body of a request, in bytes. The messages themselves have narrower ones:
// see cluster.MaxOutput.
const (
	maxStranger = 64 << 10  // of a server that wants to join
	maxInvited  = 8 << 20   // of a server with a token: it sends its accounts, up to maxAccounts
	maxReport   = 2 << 20   // output in base64, status and facts; the traffic of sites
	maxPage     = 13 << 20  // a page of the log with an entry of queue.MaxBody, in base64
	maxOther    = 256 << 10 // a poll with its orders, the listening sockets
)

// maxBody returns the limit of the body of a request.
func maxBody(path string) int64 {
	switch path {
	case cluster.PathJoin:
		return maxInvited
	case cluster.PathReport, cluster.PathTraffic:
		return maxReport
	case cluster.PathTail, cluster.PathFence:
		return maxPage
	}
	return maxOther
}

// Limits of any body: a short text must not become a large structure.
const (
	maxList  = 8192 // elements of a list or fields of an object
	maxDepth = 16

	maxAccounts = host.LastUID - host.FirstUID + 2 // elements of the list of a server that joins
)

// maxParsed limits the bodies of strangers that are decoded at the same time.
const maxParsed = 4

// readBody reads the body of a call.
func (c *call) readBody() ([]byte, error) {
	body, err := io.ReadAll(c.Body)
	if errors.Is(err, os.ErrDeadlineExceeded) && c.node != "" {
		return nil, cluster.Refuse(cluster.RefusedFailed, "", "timed out reading the request: no progress within %s", progressWait)
	}
	if err != nil {
		return nil, unreadable(err)
	}
	// From here on, the server reads from the connection to detect a peer that closes it
	// while its poll is held open. That read must have no deadline.
	return body, http.NewResponseController(c.limit).SetReadDeadline(time.Time{})
}

// parse decodes a JSON body. It refuses a body that would take much more memory than its text. It ignores
// unknown fields, which a newer version may send.
func parse(body []byte, into any) error {
	most := maxList
	if _, joins := into.(*cluster.JoinRequest); joins {
		most = maxAccounts
	}
	err := checkShape(body, most)
	if err == nil {
		err = json.Unmarshal(body, into)
	}
	if err != nil {
		return unreadable(err)
	}
	return nil
}

func unreadable(err error) error {
	return cluster.Refuse(cluster.RefusedMalformed, "", "cannot read the request: %v", err)
}

// checkShape refuses a body that is not UTF-8, is nested too deeply, or has a list or object with more than
// most elements, before anything is allocated for them. It does not check that the body is valid JSON.
func checkShape(body []byte, most int) error {
	if !utf8.Valid(body) {
		return errors.New("it is not UTF-8")
	}
	var commas []int // in each list and object that is open
	for i, inString := 0, false; i < len(body); i++ {
		switch b := body[i]; {
		case inString && b == '\\':
			i++
		case b == '"':
			inString = !inString
		case inString:
		case b == '[', b == '{':
			if len(commas) == maxDepth {
				return fmt.Errorf("it is nested more than %d levels deep", maxDepth)
			}
			commas = append(commas, 0)
		case b == ']', b == '}':
			commas = commas[:max(len(commas)-1, 0)]
		case b == ',' && len(commas) > 0:
			if commas[len(commas)-1]++; commas[len(commas)-1] == most {
				return fmt.Errorf("it contains a list with more than %d elements", most)
			}
		}
	}
	return nil
}

// semaphores is a set of named semaphores, which limit how many peers do the same thing at a time.
// Members and strangers use different names, so a member waits for no stranger.
type semaphores struct {
	mu     sync.Mutex
	byName map[string]*semaphore
}

// semaphore is the counting semaphore of one name.
type semaphore struct {
	places chan struct{}
	peers  int // that have a place or wait for one, guarded by semaphores.mu
}

// acquire takes a place in the semaphore of that name, which has most places, and waits while all are taken.
// done releases the place. ok is false if gone was closed first.
func (s *semaphores) acquire(gone <-chan struct{}, name string, most int) (done func(), ok bool) {
	s.mu.Lock()
	if s.byName == nil {
		s.byName = map[string]*semaphore{}
	}
	entry := s.byName[name]
	if entry == nil {
		entry = &semaphore{places: make(chan struct{}, most)}
		s.byName[name] = entry
	}
	entry.peers++
	s.mu.Unlock()
	leave := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if entry.peers--; entry.peers == 0 {
			delete(s.byName, name) // there are as many names as addresses
		}
	}
	select {
	case entry.places <- struct{}{}:
		return func() { <-entry.places; leave() }, true
	case <-gone:
		leave()
		return nil, false
	}
}
