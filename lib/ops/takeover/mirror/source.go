// Package mirror keeps the standby ready to take over. On the manager, Source serves the files, mail and databases. On
// the standby, Copier fetches them and checks what else is missing. Package standby has the protocols and runs rsync.
package mirror

import (
	"context"
	"encoding/gob"
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/standby/changes"
	"iwx/lib/cluster/standby/mailcopy"
	"iwx/lib/cluster/standby/stranded"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/database/replication"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/appliers"
	"iwx/lib/ops/caches"
	"iwx/lib/ops/takeover"
	"iwx/lib/ops/takeover/handover"
	"iwx/lib/ops/users/crontabs"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Source answers the standby's requests on the manager.
type Source struct {
	Lifetime context.Context // of the daemon; connections outlive the request that opens them
	Server   *local.Server
	Log      *slog.Logger
	Members  func() []cluster.Registration
	Profiles *desired.Profiles
	Role     *handover.Role
	Shares   *Shares
	NewKey   func() // called when a new standby needs a backup that it can open

	merging sync.Mutex // held during a merge of the replaced manager's files
}

// Serve implements cluster.Manager's Mirror, which has verified that the request comes from the node with this ID. It
// saves the standby's public key, and returns a connection for what was requested. A request with only the key asks
// whether this manager still serves, and gets no connection.
func (s *Source) Serve(ctx context.Context, id string, req *cluster.MirrorRequest) (*os.File, error) {
	if req.Share == stranded.Share {
		return s.serveMerge(ctx, id)
	}
	saved, err := s.Server.Store.Standby(ctx)
	if err != nil {
		return nil, err
	}
	if saved.Node != id {
		return nil, cluster.Refuse(cluster.RefusedMalformed, "", "this node is not the standby")
	}
	if saved.Recipient != req.Recipient {
		if _, err := statebackup.Seal(req.Recipient, nil); err != nil || strings.ContainsRune(req.Recipient, ' ') {
			return nil, cluster.Refuse(cluster.RefusedMalformed, "", "%.80q is not a standby key", req.Recipient)
		}
		if err := s.Server.Store.SetStandbyKey(ctx, id, req.Recipient); err != nil {
			return nil, err
		}
		s.Log.Info("received the standby's key; backups and recorded changes are now encrypted to it too", "recipient", req.Recipient)
		s.NewKey()
	}
	switch {
	case req.Switch:
		return s.Role.Yield(ctx, id)
	case req.Feed:
		return s.serveMail()
	case req.Share == "":
		return nil, s.Role.CheckServing()
	case req.Share == takeover.UsesShare:
		return s.serveUses(ctx)
	case req.Share == crontabs.Share:
		return s.Role.ServeCrontabs(ctx, id)
	case req.Share == takeover.ReadyShare:
		return nil, s.Role.CheckReplaceable(ctx)
	case req.Share == takeover.RehearsalShare:
		return s.Role.Rehearse()
	case req.Share == takeover.LeftBehindShare:
		return s.serveLeftBehind()
	case req.Share == caches.Share:
		return s.Role.SendCaches()
	case req.Share == appliers.CephKeyShare:
		sealed, err := appliers.SealCephKey(s.Server.LatestConfig().Storage, req.Recipient)
		if err != nil {
			return nil, err
		}
		return standby.Converse(s.Lifetime, s.Log, "the Ceph key", func(conn *os.File) error { _, err := conn.Write(sealed); return err })
	}
	if query, ok := standby.ParseQuery(req.Share); ok {
		return s.serveChanges(query)
	}
	if req.Share == replication.Share {
		return s.servePrimary(ctx)
	}
	return s.serveShare(ctx, req)
}

// serveShare returns a connection to rsync.
func (s *Source) serveShare(ctx context.Context, req *cluster.MirrorRequest) (*os.File, error) {
	if source := s.Profiles.Last(); source == nil || !slices.Contains(source.Mirrored(), req.Share) {
		return nil, cluster.Refuse(cluster.RefusedMalformed, "", "the manager has no files at %.120q for the standby", req.Share)
	}
	if req.Share != mailserver.Mailboxes {
		if err := s.refuseLostSites(ctx, req.Share); err != nil {
			return nil, err
		}
	}
	priority := standby.Background
	if s.Role.Switching() {
		priority = standby.Urgent
	}
	file, err := standby.Serve(s.Lifetime, s.Server.Run, filepath.Join("/", s.Server.Root, req.Share), req.Full, priority, s.Log) // it outlives the request
	if err != nil {
		return nil, cluster.Refuse(cluster.RefusedFailed, fault.HintOf(err), "%s", fault.Message(err))
	}
	if req.Share == mailserver.Mailboxes {
		return s.Role.AfterMailStops(file)
	}
	return file, nil
}

// refuseLostSites fails while the manager lacks files of sites: rsync would delete the mirror's copy of them. A
// busy share is copied every few seconds and is on a local disk, so this starts no stat(1), unlike snapshot.LostSites.
func (s *Source) refuseLostSites(ctx context.Context, share string) error {
	sites, err := snapshot.SitesWithFiles(ctx, s.Server)
	if err != nil {
		return err
	}
	lost := lists.Filter(sites, func(hosted *site.Site) bool {
		_, err := os.Lstat(filepath.Join("/", s.Server.Root, hosted.Dir))
		return err != nil
	})
	if len(lost) == 0 {
		return nil
	}
	mirror := standby.Files(s.Server.LatestConfig().Standby.Directory, share)
	hint := "restore them on the manager: iwx-backup restore --all; or copy them back from " + mirror + " on the standby"
	return cluster.Refuse(cluster.RefusedFailed, hint, "the manager is missing the files of %s, which the mirror may still have: %s",
		human.Count(len(lost), "site", "sites"), lost[0].Domain)
}

// serveChanges answers the standby's query. In a switchover, it stops mail before it lists the mailboxes.
func (s *Source) serveChanges(q standby.Query) (*os.File, error) {
	j := s.Shares.journal(q.Share)
	if j == nil {
		return nil, cluster.Refuse(cluster.RefusedMalformed, "", "the manager does not watch %.120q", q.Share)
	}
	var batch *changes.Batch
	if q.Preview {
		batch = j.Preview()
	} else if !q.All {
		batch = j.Take(q.Cursor, false, s.Server.Now())
	}
	if batch == nil && !q.All {
		return nil, nil
	}
	return standby.Converse(s.Lifetime, s.Log, "the list of changes", func(conn *os.File) error {
		if q.All && q.Share == mailserver.Mailboxes {
			if err := s.Role.StopMailForCopy(); err != nil {
				return err
			}
		}
		if q.All {
			batch = j.Take(q.Cursor, true, s.Server.Now())
		}
		return gob.NewEncoder(conn).Encode(batch)
	})
}

// servePrimary returns a connection on which replication.Serve answers the standby about the manager's MariaDB.
func (s *Source) servePrimary(ctx context.Context) (*os.File, error) {
	here, err := s.Server.Reread(ctx)
	if err != nil {
		return nil, err
	}
	return standby.Converse(s.Lifetime, s.Log, "the standby's database request", func(conn *os.File) error { replication.Serve(s.Lifetime, here, conn); return nil })
}

// serveMail sends the standby new mail as it arrives.
func (s *Source) serveMail() (*os.File, error) {
	return standby.Converse(s.Lifetime, s.Log, "new mail for the standby", func(conn *os.File) error {
		return mailcopy.Send(s.Lifetime, filepath.Join("/", s.Server.Root, mailserver.Mailboxes), conn, s.Server.Now)
	})
}

// serveUses tells the standby what this manager works with.
func (s *Source) serveUses(ctx context.Context) (*os.File, error) {
	here, err := s.Server.Reread(ctx)
	if err != nil {
		return nil, err
	}
	c, err := s.Profiles.LastOrLoad()
	if err != nil {
		return nil, err
	}
	return standby.Converse(s.Lifetime, s.Log, "the standby's checks", func(conn *os.File) error {
		uses, err := takeover.FindUses(s.Lifetime, here, c)
		if err != nil {
			return err
		}
		return json.NewEncoder(conn).Encode(uses)
	})
}

// serveMerge merges the stranded mail and files of the node with an id, if that is the replaced manager.
func (s *Source) serveMerge(ctx context.Context, id string) (*os.File, error) {
	name := ""
	for _, n := range s.Members() {
		if n.ID == id {
			name = n.Name
		}
	}
	merge, err := takeover.Merger(ctx, s.Server.Latest(), name)
	if err != nil {
		return nil, err
	}
	return standby.Converse(s.Lifetime, s.Log, "the merge of the replaced manager's files", func(conn *os.File) error {
		s.merging.Lock()
		defer s.merging.Unlock()
		result, err := merge(conn)
		if result != nil {
			s.Log.Info("merged what only the replaced manager had", "node", name, "messages", result.Messages, "files", result.Files, "conflicts", len(result.Conflicts)+result.More)
		}
		return err
	})
}
