package receive

import (
	"bytes"
	"context"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/ops/users"
	"iwx/lib/queue"
	"iwx/lib/queue/install"
	"iwx/lib/shareduser"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// SecretServer gives the nodes the secrets of their entries.
type SecretServer struct{ Server *local.Server }

// Secrets returns those secrets of an entry that the manager still has, from the item numbered from on.
func (s SecretServer) Secrets(ctx context.Context, node *cluster.Registration, seq uint64, from int) (*cluster.Secrets, error) {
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
	key, err := tracked.Key(s.Server)
	if err != nil {
		return nil, err
	}
	answer := &cluster.Secrets{Key: key}
	if order := shareduser.OrderOf(record); order != nil {
		answer.Files, answer.Next, err = users.HashesFor(ctx, s.Server, order, from)
		return answer, err
	}
	push := record.Push()
	if push == nil {
		return answer, nil
	}
	size := 0
	for i := from; i < len(push.Items); i++ {
		if !push.Items[i].Secret {
			continue
		}
		content, found, err := storedSecret(ctx, s.Server, key, push.Items[i])
		if err != nil {
			return nil, err
		}
		if !found {
			continue
		}
		size += len(content)
		if size > queue.MaxPage && answer.Files != nil {
			answer.Next = i
			break
		}
		answer.Files = append(answer.Files, content)
	}
	return answer, nil
}

// storedSecret returns the content that has the digest of a secret, from this server's state or its own file.
func storedSecret(ctx context.Context, server *local.Server, key queue.DigestKey, secret queue.Item) ([]byte, bool, error) {
	content, found, err := server.Store.PendingSecret(ctx, secret.Content)
	if found || err != nil {
		return content, found, err
	}
	content, err = input.Wait(ctx, func() ([]byte, error) { return install.Node{Paths: server.Paths}.ReadFile(secret.Path) })
	if err != nil {
		return nil, false, ctx.Err() // An unreadable file counts as changed.
	}
	return content, bytes.Equal(key.Of(content), secret.Content), nil
}
