package cluster

import (
	"context"
	"net/netip"
	"os"

	"iwx/lib/site/weblog"
)

// ChannelRequest opens a node's channel; see package channel. The answer is the connection.
type ChannelRequest struct {
	Instance string `json:"instance"`
	Tunnel   bool   `json:"tunnel,omitempty"` // instead, open the connection over which the node reaches the manager's caches
}

// OutputService is the service in a channel that answers a queue.OpID with an attempt.SoFar.
const OutputService = "output"

// SiteCheckService is the service that makes a node check its sites. The question is the number of the request, and
// repeating it is safe. The result arrives in Status.Sites, so that the status pages and alerts have it too.
const SiteCheckService = "site-check"

// OpenChannel returns the result of m.Channel for the node's incumbent daemon. The request needs no proof, since the node
// proves who it is inside the channel.
func (m *Manager) OpenChannel(ctx context.Context, id string, remote netip.Addr, req *ChannelRequest) (*os.File, error) {
	_, err := m.checkRequest(ctx, id, req.Instance, remote, func() error {
		var b bounds
		b.names("instance", req.Instance)
		if m.Channel == nil {
			b.refuse("this manager accepts no channels")
		}
		return b.err()
	})
	if err != nil {
		return nil, err
	}
	return m.Channel(id, req.Tunnel)
}

// Epoch returns the manager's present epoch.
func (m *Manager) Epoch() uint64 { return m.view.Load().epoch }

// LogPage has the lines, or why there are none.
type LogPage struct {
	*weblog.Page
	Error string `json:"error,omitempty"`
}
