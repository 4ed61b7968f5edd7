package receive

import (
	"context"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/ops/users"
	"iwx/lib/queue"
	"iwx/lib/shareduser"
	"iwx/lib/sys/fault"
)

// Source gives the nodes the contents for the digests in their entries.
type Source struct{ Server *local.Server }

// Contents returns those files with some digests that the manager has.
func (s Source) Contents(ctx context.Context, digests [][]byte) (*cluster.Secrets, error) {
	key, err := tracked.ManagerKey(s.Server)
	if err != nil {
		return nil, err
	}
	answer := &cluster.Secrets{Key: key}
	answer.Files, answer.Next, err = tracked.Contents(ctx, s.Server, digests, queue.MaxPage)
	return answer, err
}

// Secrets returns the password hashes of an entry, or the secrets of an earlier release's push, from a position on.
func (s Source) Secrets(ctx context.Context, node *cluster.Registration, seq uint64, from int) (*cluster.Secrets, error) {
	record, err := s.Server.Store.Record(ctx, seq)
	if err != nil {
		return nil, err
	}
	targets, err := queue.DecodeTargets(record.Targets)
	if err != nil {
		return nil, err
	}
	if !targets.Include(node.ID, node.Start, seq) {
		return nil, fault.New(fault.Failed, "entry %d is not for node %s", seq, node.Name)
	}
	key, err := tracked.ManagerKey(s.Server)
	if err != nil {
		return nil, err
	}
	answer := &cluster.Secrets{Key: key}
	if order := shareduser.OrderOf(record); order != nil {
		answer.Files, answer.Next, err = users.HashesFor(ctx, s.Server, order, from)
		return answer, err
	}
	if push := record.Push(); push != nil {
		answer.Files, answer.Next, err = secretsOf(ctx, s.Server, push, from)
	}
	return answer, err
}

// secretsOf returns about a page of those secrets of a push that the manager can find. next is as in cluster.Secrets.
func secretsOf(ctx context.Context, server *local.Server, push *queue.Push, from int) (contents [][]byte, next int, err error) {
	size := 0
	for i := from; i < len(push.Items); i++ {
		secret := &push.Items[i]
		if !secret.Secret {
			continue
		}
		content, found, err := server.Store.FileContent(ctx, secret.Content[:min(len(secret.Content), queue.ShortDigest)])
		if err == nil && !found {
			content, found, err = tracked.FindContent(ctx, server, secret)
		}
		if err != nil {
			return nil, 0, err
		}
		size += len(content)
		if size > queue.MaxPage && contents != nil {
			return contents, i, nil
		}
		if found {
			contents = append(contents, content)
		}
	}
	return contents, 0, nil
}
