package local

import (
	"cmp"
	"context"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// secretsLimit is how long a node keeps asking for secrets. It outlasts a restart of the manager's daemon.
const secretsLimit = 20 * time.Second

// Secrets holds the contents of pushed files and password hashes by their keyed digests. An entry has only the digest,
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

// FetchContents gets the key from the manager, and those files with some short digests that it has. It waits for a manager
// that cannot be reached until ctx ends.
func (s *Secrets) FetchContents(ctx context.Context, server *Server, digests [][]byte) error {
	client, err := server.ManagerClient(ctx, nil, server.Now)
	if err != nil {
		return err
	}
	defer client.Close()
	for {
		asked := digests[:min(len(digests), cluster.MaxDigests)]
		var answer *cluster.Secrets
		var failure error
		_ = wait.Until(ctx, wait.Every(time.Second), func() (bool, error) {
			answer, failure = client.Contents(ctx, asked)
			isFinal := []string{cluster.RefusedDeleted, cluster.RefusedReplaced, cluster.RefusedMalformed}
			return failure == nil || slices.Contains(isFinal, cluster.ReasonOf(failure)), nil
		})
		if failure != nil || answer == nil {
			return fault.Errorf("cannot fetch the files from the manager: %w", cmp.Or(failure, ctx.Err()))
		}
		s.Key = answer.Key
		s.Add(answer.Files)
		if answer.Next > 0 && answer.Next < len(asked) {
			asked = asked[:answer.Next]
		}
		if digests = digests[len(asked):]; len(digests) == 0 {
			return nil
		}
	}
}
