package local

import (
	"context"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/sys/wait"
)

// secretsLimit is how long a node keeps asking for secrets. It outlasts a restart of the manager's daemon.
const secretsLimit = 20 * time.Second

// Secrets holds the contents of sensitive files and password hashes by their keyed digests. An entry has only the digest,
// so nobody has to trust the source of a content.
type Secrets struct {
	Key      queue.DigestKey // nil until it is known
	contents map[string][]byte
}

// Add stores contents. The key must be known.
func (s *Secrets) Add(contents [][]byte) {
	if s.contents == nil {
		s.contents = map[string][]byte{}
	}
	for _, content := range contents {
		s.contents[string(s.Key.Of(content)[:queue.ShortDigest])] = content
	}
}

// Get returns the content that has a digest, of which the first queue.ShortDigest bytes are enough.
func (s *Secrets) Get(digest []byte) (content []byte, found bool) {
	content, found = s.contents[string(digest[:min(len(digest), queue.ShortDigest)])]
	return content, found
}

// Fetch gets the key and the secrets of an entry from the manager, beginning at a position; see cluster.Secrets.
func (s *Secrets) Fetch(ctx context.Context, server *Server, seq uint64, from int) error {
	client, err := server.ManagerClient(ctx, nil, server.Now)
	if err != nil {
		return err
	}
	defer client.Close()
	for {
		var answer *cluster.Secrets
		err := wait.Retry(ctx, secretsLimit, wait.Every(time.Second), func(ctx context.Context) (err error) {
			answer, err = client.Secrets(ctx, seq, from)
			return err
		})
		if err != nil {
			return err
		}
		s.Key = answer.Key
		s.Add(answer.Files)
		if answer.Next <= from {
			return nil
		}
		from = answer.Next
	}
}
