package takeover

import (
	"cmp"
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/join"
	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/standby/mailcopy"
	"iwx/lib/cluster/standby/stranded"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/state"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/host"
)

// This file is what a new manager keeps for the return of the old one. rejoin.go is the other side.

// mirrorDir returns the directory of a server's mirror.
func mirrorDir(s *local.Server) string { return filepath.Join("/", s.Root, s.Config.Standby.Directory) }

// ownShares returns the shares that are on the manager's disk.
func ownShares(config *conf.Config) []string {
	if config.Storage.Server != "" {
		return nil
	}
	return config.Storage.Paths()
}

// noteFormer begins the inventory, and records the old manager in the future state.
func (p *promotion) noteFormer(former *stranded.Former) error {
	if err := stranded.InventoryOf(p.known.Spec.Directory).Begin(former, p.messages); err != nil {
		return err
	}
	return p.recordFormer(former)
}

func (p *promotion) recordFormer(f *stranded.Former) error {
	return p.Store.SetFormerManager(p.Ctx, state.FormerManager{Name: f.Name, Address: cmp.Or(p.known.Mirror.Public, f.Address), Fence: f.Fence, Listed: true})
}

// takeInventory lists the site files. It comes after they are served, because it takes as long as a run of the mirror.
func (p *promotion) takeInventory() error {
	p.databases.refreshLogins() // as early as the server can be reached at the quorum IP
	defer p.AnnounceIfSlow("list the shared files for the old manager's return")()
	if err := os.RemoveAll(string(mailcopy.SpoolOf(mirrorDir(p.Server)))); err != nil {
		return err
	}
	return stranded.InventoryOf(mirrorDir(p.Server)).AddFiles(p.Ctx, p.Root, ownShares(&p.Config))
}

// rejoinLife is how long the old manager can rejoin without a new token.
const rejoinLife = 30 * 24 * time.Hour

// rejoinToken returns the token of the manager with that name and epoch. s is that manager or a later one.
func rejoinToken(s *local.Server, name string, epoch uint64) (join.Token, error) {
	keys := pki.Store{Dir: s.PKI}
	root, err := keys.Root()
	if err != nil {
		return join.Token{}, err
	}
	key, err := keys.LogKey()
	return join.RejoinToken(s.Identity.Manager, pki.PinOf(root), key, name, epoch), err
}

// inviteFormer lets the old manager rejoin as the standby.
func (p *promotion) inviteFormer() error {
	config, err := conf.Load(p.Ctx, p.Paths.Config)
	if err != nil {
		return err
	}
	p.Config = config
	former, err := stranded.InventoryOf(mirrorDir(p.Server)).Former()
	if former == nil || err != nil {
		return err // an earlier version began this promotion
	}
	token, err := rejoinToken(p.Server, former.Name, former.Epoch)
	if err != nil {
		return err
	}
	if err := p.recordFormer(former); err != nil { // again: the merge may have replaced the table
		return err
	}
	hash := token.Secret.Hash()
	return p.Store.AddRejoinToken(p.Ctx, &cluster.Token{ID: token.ID.String(), Hash: hash[:], Name: former.Name, CreatedAt: p.Now(), ExpiresAt: p.Now().Add(rejoinLife)})
}

// Merger returns the function with which the manager s merges the stranded mail and files of a node. It returns a
// refusal unless that node is the manager that s has replaced.
func Merger(ctx context.Context, s *local.Server, node string) (func(io.ReadWriter) (*stranded.Result, error), error) {
	m := &stranded.Merger{Inventory: stranded.InventoryOf(mirrorDir(s)), Root: s.Root, Shares: ownShares(&s.Config), Mailboxes: mailserver.Mailboxes}
	former, err := m.Inventory.Former()
	switch {
	case err != nil:
		return nil, err
	case former == nil || former.Name != node:
		return nil, cluster.Refuse(cluster.RefusedMalformed, "", "the manager has no record of replacing %s", node)
	case !former.Listed:
		return nil, cluster.Refuse(cluster.RefusedFailed, "on the manager: iwx-standby promote", "the manager's promotion has not finished")
	}
	m.Kept = filepath.Join(mirrorDir(s), "replaced", former.Replaced.UTC().Format("20060102T150405Z")+"-merge")
	sites, err := s.Store.Sites(ctx)
	if err != nil {
		return nil, err
	}
	directory, err := s.Store.Mail(ctx)
	if err != nil {
		return nil, err
	}
	// A name that has been reused since the takeover may belong to another customer.
	owners, uids, homes := map[string]bool{}, map[string]uint32{}, s.Config.Homes()
	firstUID, lastUID := s.Config.Site.UIDs()
	for i := range sites {
		owners[sites[i].Dir], uids[sites[i].Dir] = owners[sites[i].Dir] || !sites[i].Deleted, sites[i].UID
	}
	for i := range directory.Addresses {
		a := &directory.Addresses[i]
		owners[mailserver.Mailbox(a.Name)] = !a.IsAlias() && !a.Created.After(former.Replaced)
	}
	m.Exists = func(path string, uid uint32) bool {
		top := func(dir string, depth int) string {
			parts := strings.Split(strings.TrimPrefix(path, dir+"/"), "/")
			return filepath.Join(slices.Insert(parts[:min(depth, len(parts))], 0, dir)...)
		}
		switch {
		case host.Within(path, m.Mailboxes):
			return owners[top(m.Mailboxes, 2)]
		case homes == "" || path == homes || !host.Within(path, homes):
			return true
		}
		exists, known := owners[top(homes, 1)]
		if exists && firstUID <= uid && uid <= lastUID {
			return uid == uids[top(homes, 1)]
		}
		_, missing := os.Lstat(filepath.Join("/", s.Root, top(homes, 1))) // it may be the administrator's
		return exists || !known && missing == nil
	}
	return m.Serve, nil
}
