package cluster

import (
	"context"
	"fmt"
)

// Secrets has the contents of the sensitive files of a push, whose entry only has their keyed digests.
// For a change of users it has password hashes: at position 0 those of the entry, and from position 1 on those of all users.
type Secrets struct {
	Key   []byte   `json:"key"`            // of the digests
	Files [][]byte `json:"files"`          // those that the manager still has
	Next  int      `json:"next,omitempty"` // the item from which to ask for more; 0 at the end
}

// SecretsName returns what follows PathSecrets in a request.
func SecretsName(seq uint64, from int) string { return fmt.Sprintf("%d-%d", seq, from) }

// Secrets answers a member that asks for the secrets of a push. name is a result of SecretsName.
func (m *Manager) Secrets(ctx context.Context, id, name string) (*Secrets, error) {
	node, err := m.view.Load().member(id)
	if err != nil {
		return nil, err
	}
	var seq uint64
	var from uint16
	if _, err := fmt.Sscanf(name, "%d-%d", &seq, &from); err != nil || m.ReadSecrets == nil {
		return nil, Refuse(RefusedMalformed, "", "no such secrets: %.40q", name)
	}
	return m.ReadSecrets(ctx, &node, seq, int(from))
}
