package receive

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"

	"iwx/lib/local"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/queue/install"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// This file replays the entries that releases up to 0.2.3587 have queued, which have their files in them.

// Unpack carries out such an entry, whose standard input is stdin. Repeating it is safe, even after a crash: it records the
// op id of the entry last, and does nothing once that is recorded.
func Unpack(ctx context.Context, server *local.Server, d Delivery, push *queue.Push, stdin []byte) error {
	// All processes of an entry share its op id. The digest tells a second push from a repetition of the first.
	args, _ := push.Args()
	digest := sha256.Sum256(fmt.Appendf(nil, "%q%s", args, stdin))
	if done, err := server.Store.OpDone(ctx, d.Op, digest); done || err != nil {
		return err
	}
	r, end, err := begin(ctx, server, d)
	if err != nil {
		return err
	}
	defer end()
	if history := r.set.History; history.Find(d.Op.Seq) != nil || history.IsAdopted && r.isInherited() {
		err = r.sync(ctx)
	} else {
		err = r.unpack(ctx, push)
	}
	if err != nil {
		return err
	}
	return server.Store.RecordOp(ctx, d.Op, digest, server.Now())
}

// unpack installs the files of a push that is not adopted, whatever this server has there.
func (r *receiver) unpack(ctx context.Context, push *queue.Push) error {
	hasSecrets := push.HasSecrets()
	if hasSecrets {
		if err := r.fillSecrets(ctx, push); err != nil {
			return err
		}
	}
	job, err := jobOf(r.node, push, r.Op, r.mark.Start)
	if err != nil {
		return err
	}
	if r.isInherited() {
		job.Rules = withoutChecks(job.Rules)
	}
	return r.node.Install(ctx, job, func(line string) error { return r.run(line, hasSecrets) }, r.Out)
}

// fillSecrets replaces the digests of a push's secrets with their contents. A new server leaves out those that no longer
// exist, since a later push has replaced them.
func (r *receiver) fillSecrets(ctx context.Context, push *queue.Push) error {
	if err := r.fetchSecrets(ctx, push); err != nil {
		return fmt.Errorf("cannot fetch the secrets from the manager: %w", err)
	}
	var filled []queue.Item
	for _, item := range push.Items {
		content, found := r.contents.Get(item.Content)
		switch {
		case !item.Secret:
		case found:
			item.Content = content
		case r.isInherited():
			continue
		default:
			return fault.New(fault.Failed, "cannot find the pushed version of the secret %s; on the manager, cancel this entry and push it again",
				queue.Quote(item.Path))
		}
		filled = append(filled, item)
	}
	push.Items = filled
	return nil
}

func (r *receiver) fetchSecrets(ctx context.Context, push *queue.Push) (err error) {
	if !r.server.IsManager() {
		return r.contents.Fetch(ctx, r.server, r.Op.Seq, 0)
	}
	if r.contents.Key, err = tracked.ManagerKey(r.server); err != nil {
		return err
	}
	for from := 0; ; {
		contents, next, err := secretsOf(ctx, r.server, push, from)
		r.contents.Add(contents)
		if err != nil || next == 0 {
			return err
		}
		from = next
	}
}

// jobOf returns the job for the push of entry op, on a server whose first own entry is start.
func jobOf(node install.Node, push *queue.Push, op queue.OpID, start uint64) (*install.Job, error) {
	job, files, trees := &install.Job{Op: op}, map[string]install.File{}, host.PathSet{}
	for _, item := range push.Items {
		file := install.File{Item: item}
		switch {
		case item.Kind == queue.ItemParent:
		case trees.Covers(item.Path):
			file.Replaces = install.ReplaceAny
		case push.Exact:
			file.Replaces = install.ReplaceLink
		}
		if item.Kind == queue.ItemTree || item.Kind == queue.ItemDir && trees.Covers(item.Path) {
			trees[item.Path], job.Sweep = true, append(job.Sweep, item.Path)
		}
		files[item.Path] = file
	}
	paths := push.NamedPaths()
	if push.IsUndo() {
		saved, changed, err := node.Saved(earlierReceipts(push.Undoes, push.Corrects, op), func(string) bool { return true })
		if err != nil {
			return nil, err
		}
		if changed != nil {
			return nil, fault.New(fault.Failed, "%s has changed since entry %d", changed[0], push.Undoes.Seq)
		}
		// The entry has the earlier versions of the baseline, for a server that has saved none.
		if len(saved) > 0 && push.Undoes.Seq >= start {
			files, job.Sweep = nil, nil
		}
		maps.Copy(saved, files)
		files, paths = saved, []string{"/"}
	}
	for _, path := range paths {
		rule := push.Rule()
		rule.Path = path
		job.Rules = append(job.Rules, rule)
	}
	job.SetFiles(files)
	job.Keeps = func(path string) bool { return files[path].Kind != "" }
	return job, nil
}

// DiffEarlier answers the push --diff of such a release's manager. It returns the differences, and the paths that only this
// node has.
func DiffEarlier(ctx context.Context, server *local.Server, push *queue.Push, hideAll bool) (diff []byte, extras []string, err error) {
	node := install.Node{Paths: server.Paths}
	job, err := jobOf(node, push, queue.OpID{}, server.Identity.Start)
	if err != nil {
		return nil, nil, err
	}
	changes, err := node.Compare(ctx, job)
	if err != nil {
		return nil, nil, err
	}
	var dirs []string
	isSecret := map[string]bool{}
	for _, item := range push.Items {
		isSecret[item.Path] = item.Secret
		if item.Kind == queue.ItemDir && !push.IsUndo() {
			dirs = append(dirs, item.Path)
		}
	}
	if extras, err = node.Extras(dirs, job.Keeps); err != nil {
		extras = append(extras, moreExtras)
	}
	diff, err = node.Diff(changes, func(path string) bool { return hideAll || isSecret[path] })
	return diff, extras, err
}
