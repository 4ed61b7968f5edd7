package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"iwx/lib/converge"
)

// A change that breaks the configuration of a web server must not reach all servers of a pool at once.
// So the servers reload one after the other, and a failed reload stops the rest.

// ReloadRequest asks whether a server may reload its web server now, or reports the end of the
// reload.
type ReloadRequest struct {
	Done   bool `json:"done,omitempty"`
	Failed bool `json:"failed,omitempty"` // with Done
	Urgent bool `json:"urgent,omitempty"` // not stopped: the server serves a deleted or suspended site until it has reloaded

	Nonce string `json:"nonce,omitempty"` // the manager signs its answer for this request
}

// ReloadAnswer answers whether it is the server's turn. If not, the server asks again.
type ReloadAnswer struct {
	Signed // if the request has a nonce: the whole answer

	Begin   bool `json:"begin,omitempty"`
	Stopped bool `json:"stopped,omitempty"` // the reload of another server has failed
}

const (
	reloadGap   = time.Second     // between the reloads of two servers
	reloadLimit = 2 * time.Minute // then the next server has its turn
)

// KindWeb is the kind of the profile's item that fails while the reload of a web server does.
const KindWeb = "web"

// reloads remembers which server has its turn to reload, in memory. After a restart, it finds the
// nodes whose reload fails by the profiles that they have reported.
type reloads struct {
	mu     sync.Mutex
	server string          // that had the last turn: the id of a node, "" for the manager
	busy   bool            // it has not reported the end
	since  time.Time       // of that, or of the end
	asked  time.Time       // when another server was last refused its turn
	failed map[string]bool // servers whose last reload failed; nil after a restart
}

// load fills r.failed from the profiles that the nodes have reported, at the first call after a restart.
func (r *reloads) load(ctx context.Context, store Store) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failed != nil {
		return nil
	}
	members, err := store.Members(ctx)
	if err != nil {
		return err
	}
	r.failed = map[string]bool{}
	for i := range members {
		r.failed[members[i].ID] = slices.ContainsFunc(members[i].Profile().Items, func(item converge.Result) bool {
			return item.Kind == KindWeb && item.State == converge.StateFailed
		})
	}
	return nil
}

// fails reports whether the last reload of a server failed.
func (r *reloads) fails(id string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failed[id]
}

// answer gives the server with that id its turn to reload, has it wait, or records the end of its turn. The
// manager's id is "". released reports whether a node is paused or no member, so that it holds up no other.
// silent reports whether a node is unreachable, and cannot report the end of its turn.
func (r *reloads) answer(id string, req *ReloadRequest, now time.Time, released, silent func(id string) bool) *ReloadAnswer {
	r.mu.Lock()
	defer r.mu.Unlock()
	if req.Done {
		if r.server == id && r.busy { // else it would begin the pause anew, and nobody would get a turn
			r.busy, r.since = false, now
		}
		if r.failed == nil {
			r.failed = map[string]bool{}
		}
		r.failed[id] = req.Failed
		return &ReloadAnswer{}
	}
	for other, failed := range r.failed {
		// A failed reload stops the other servers, except the manager, which tries a change first, and urgent
		// requests. A server that has failed itself may try again: two that wait for each other would never
		// be repaired.
		if failed && !r.failed[id] && id != "" && !req.Urgent && !released(other) {
			return &ReloadAnswer{Stopped: true}
		}
	}
	// Wait for the end of the present turn, up to reloadLimit, and then for a short gap.
	wait := reloadGap
	if r.busy && !released(r.server) && !silent(r.server) {
		wait = reloadLimit
	}
	switch {
	case r.server != id && now.Sub(r.since) < wait:
		r.asked = now
		return &ReloadAnswer{}
	case r.server == id && !r.busy && now.Sub(r.asked) < reloadGap:
		return &ReloadAnswer{} // another server waits
	}
	r.server, r.since, r.busy = id, now, true
	return &ReloadAnswer{Begin: true}
}

// Reload answers a server that asks for its turn to reload its web server, or reports the result. id is ""
// for the manager itself. A failed reload stops those of the other nodes until an administrator repairs,
// pauses or deletes the node. A node that is switched off still stops them: the same change could break them
// too.
func (m *Manager) Reload(ctx context.Context, id string, req *ReloadRequest) (*ReloadAnswer, error) {
	v := m.view.Load()
	if id != "" {
		if _, err := v.member(id); err != nil {
			return nil, err
		}
	}
	if err := m.reloads.load(ctx, m.Store); err != nil {
		return nil, err
	}
	released := func(other string) bool {
		n, err := v.member(other)
		return other != "" && (err != nil || n.Orders.Paused)
	}
	silent := func(other string) bool {
		if other == "" {
			return false
		}
		p := m.presence(other)
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.silent
	}
	newFailure := req.Failed && !m.reloads.fails(id)
	answer := m.reloads.answer(id, req, m.Now(), released, silent)
	if newFailure {
		name := m.CurrentIdentity().Name
		if id != "" {
			name = v.nodes[id].Name
		}
		m.Log.Warn("a web server reload failed, so the remaining nodes will not be reloaded", "node", name)
	}
	if req.Nonce == "" {
		return answer, nil
	}
	signed, err := m.sign(id, req.asked(), answer)
	return &ReloadAnswer{Signed: signed}, err
}
