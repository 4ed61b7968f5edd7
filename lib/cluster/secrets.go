package cluster

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"iwx/lib/queue"
)

// Secrets has contents of which an entry only has the keyed digests: files, or for a change of users password hashes. At
// position 0 those are the hashes of the entry, and from position 1 on those of all users.
type Secrets struct {
	Key   []byte   `json:"key"`            // of the digests
	Files [][]byte `json:"files"`          // those that the manager still has
	Next  int      `json:"next,omitempty"` // the position from which to ask for more; 0 at the end
}

// SecretsName returns what follows PathSecrets in a request for the secrets of an entry.
func SecretsName(seq uint64, from int) string { return fmt.Sprintf("%d-%d", seq, from) }

// contentsPrefix begins a result of ContentsName.
const contentsPrefix = "digests-"

// MaxDigests limits the digests in one request.
const MaxDigests = 64

// ContentsName returns what follows PathSecrets in a request for the files with some short digests.
func ContentsName(digests [][]byte) string {
	return contentsPrefix + hex.EncodeToString(bytes.Join(digests, nil))
}

// Secrets answers a member that asks for contents. name is a result of SecretsName or ContentsName.
func (m *Manager) Secrets(ctx context.Context, id, name string) (*Secrets, error) {
	node, err := m.view.Load().member(id)
	if err != nil {
		return nil, err
	}
	malformed := Refuse(RefusedMalformed, "", "no such secrets: %.40q", name)
	if text, byDigest := strings.CutPrefix(name, contentsPrefix); byDigest {
		digests, err := hex.DecodeString(text)
		if err != nil || len(digests) > MaxDigests*queue.ShortDigest || m.ReadContents == nil {
			return nil, malformed
		}
		return m.ReadContents(ctx, slices.Collect(slices.Chunk(digests, queue.ShortDigest)))
	}
	var seq uint64
	var from uint16
	if _, err := fmt.Sscanf(name, "%d-%d", &seq, &from); err != nil || m.ReadSecrets == nil {
		return nil, malformed
	}
	return m.ReadSecrets(ctx, &node, seq, int(from))
}
