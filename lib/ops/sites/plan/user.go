package plan

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"syscall"

	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// userFor chooses the user name for a domain: the one that the domain had before, or else one derived from
// it. Homes, dumps and snapshots go by user name, so it never chooses a name that another domain has had, or
// whose home has a site's files, or that of a deleted account.
func (p *Plan) userFor(domain string) (string, error) {
	former, err := p.editor.Store.FormerSite(p.ctx, domain)
	if err != nil {
		return "", err
	}
	if former != nil && !former.WithAccount && !p.users[former.User] {
		return former.User, nil
	}
	unclaimed := "" // a home that no record explains
	name := site.UserFor(domain, func(name string) bool {
		if p.users[name] || err != nil {
			return err == nil
		}
		if former, err = p.editor.Store.FormerSiteOfUser(p.ctx, name); former != nil {
			return true
		}
		owner, found, _ := ownerOf(p.editor.Root, path.Join(p.editor.Config.Homes(), name)) // newUser reports the error
		if found = found && owner >= p.uids.First && owner <= p.uids.Last; found && unclaimed == "" {
			unclaimed = name
		}
		return found
	})
	if unclaimed != "" {
		p.Change.Warnings = append(p.Change.Warnings, fmt.Sprintf("%s gets user %s because %s contains the files of an unknown site; to give those files to a new site, add it with --user %s",
			domain, name, path.Join(p.editor.Config.Homes(), unclaimed), unclaimed))
	}
	return name, err
}

// newUser sets the user, id and home of a new site; name is "" unless the administrator has chosen one. It
// fails if the name is taken, or the home exists and its owner's id cannot be reused.
func (p *Plan) newUser(s *site.Site, name string) (err error) {
	if name == "" {
		if name, err = p.userFor(s.Domain); err != nil {
			return err
		}
	}
	former, err := p.editor.Store.FormerSiteOfUser(p.ctx, name)
	if err != nil {
		return err
	}
	own, err := p.editor.Store.FormerSiteAt(p.ctx, s.Domain, name)
	if err != nil {
		return err
	}
	if former != nil && (own == nil || own.User != name) {
		p.Change.Inherits[s.Domain] = former.Domain
		p.Change.Warnings = append(p.Change.Warnings, fmt.Sprintf("%s takes over user %s from the deleted site %s, along with any "+
			"remaining files and snapshots; %[3]s can no longer be restored", s.Domain, name, former.Domain))
	}
	if i := slices.IndexFunc(p.Change.Specs, func(s site.Spec) bool { return s.User == name }); i >= 0 {
		return fault.Hint(fault.New(fault.Usage, "user %s already belongs to %s", name, p.Change.Specs[i].Domain), "to give it another site, use owner=%s", name)
	}
	if p.siteUsers[name] {
		return fault.Hint(fault.New(fault.Failed, "user %s already exists on this server or a node", name), "choose another name: --user NAME; or give that user another site: --owner %s", name)
	}
	if p.users[name] {
		return fault.Hint(fault.New(fault.Failed, "user %s already exists on this server or a node", name), "choose another name: --user NAME")
	}
	p.setHome(s, name)

	// If a deleted site has left the home, reuse the id of its owner.
	owner, found, err := ownerOf(p.editor.Root, s.Dir)
	switch {
	case err != nil:
		return err
	case found && (owner < p.uids.First || owner > p.uids.Last || p.ids[owner]):
		return fault.Hint(fault.New(fault.Failed, "%s already exists and is owned by id %d", s.Dir, owner),
			"move it out of the way, or choose another user: --user NAME")
	case found:
		s.UID = owner
		if former != nil && p.Change.Inherits[s.Domain] == "" { // The domain may have another owner by now.
			p.Change.Inherits[s.Domain] = s.Domain
		}
		return nil
	}
	p.Change.NewHomes[s.Domain] = true
	s.UID, err = p.newID()
	return err
}

// findPredecessor records the deleted site whose files a new site gets, if there is one. The paths that it has closed stay
// closed.
func (p *Plan) findPredecessor(s *site.Site) error {
	if p.Change.NewHomes[s.Domain] {
		return nil
	}
	former, err := p.editor.Store.FormerSiteAt(p.ctx, cmp.Or(p.Change.Inherits[s.Domain], s.Domain), s.User)
	if err != nil || former == nil || former.UID != s.UID || former.Purged {
		return err
	}
	former.Suspended = true
	p.Change.Predecessors[s.Domain] = &site.Spec{Site: former.Site}
	if s.ServesFiles() && s.RelativeRoot() == former.RelativeRoot() {
		s.Closed = lists.Unique(slices.Concat(former.Closed, s.Closed))
	}
	return nil
}

// newID returns an id that no site has had. If there is none left, it first frees those of deleted sites that no file on the
// shares has any more.
func (p *Plan) newID() (uint32, error) {
	if p.homeOwners == nil {
		if err := p.readHomeOwners(); err != nil {
			return 0, err
		}
	}
	used := func(id uint32) bool { return p.ids[id] || p.homeOwners[id] || p.former[id] }
	id, err := p.uids.Next(p.last, used)
	if err != nil && len(p.former) > 0 && !p.searched {
		p.searched = true
		if err := p.freeIDs(); err != nil {
			return 0, err
		}
		id, err = p.uids.Next(p.last, used)
	}
	p.last = id
	return id, err
}

// readHomeOwners collects the ids that own directories among the homes which belong to no site, such as those
// left by deleted sites. A new user must not get such an id.
func (p *Plan) readHomeOwners() error {
	p.homeOwners = map[uint32]bool{}
	homes := p.editor.Config.Homes()
	if homes == "" {
		return nil
	}
	entries, err := atomicfile.ReadDir(filepath.Join(p.editor.Root, homes))
	if err != nil {
		return err
	}
	for _, e := range entries {
		if p.siteUsers[e.Name()] {
			continue
		}
		uid, found, err := ownerOf(p.editor.Root, path.Join(homes, e.Name()))
		if err != nil {
			return err
		}
		p.homeOwners[uid] = found
	}
	return nil
}

// freeIDs frees the ids of deleted sites that no file on the shares has any more.
func (p *Plan) freeIDs() error {
	defer p.editor.AnnounceIfSlow("search the shares for files of deleted sites")()
	shares := lists.Map(p.editor.Config.Storage.Paths(), func(share string) string { return filepath.Join(p.editor.Root, share) })
	owners, err := account.Owners(p.ctx, shares, p.uids)
	if err != nil {
		return err
	}
	free := lists.Filter(slices.Collect(maps.Keys(p.former)), func(id uint32) bool { return !owners[id] })
	if err := p.editor.Store.FreeUIDs(p.ctx, free); err != nil {
		return err
	}
	for _, id := range free {
		delete(p.former, id)
	}
	return nil
}

// setHome gives the site a user and the directory of that name.
func (p *Plan) setHome(s *site.Site, user string) {
	s.User = user
	s.SetDir(path.Join(p.editor.Config.Homes(), user))
}

// ownerOf returns the id that owns the files of the site in dir: the first owner other than root of dir, its
// home and its document root. found is false if none of them exists.
func ownerOf(root, dir string) (uid uint32, found bool, err error) {
	for _, name := range []string{"", site.HomeName, site.RootName} {
		info, err := os.Lstat(filepath.Join(root, dir, name))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return 0, false, err
		}
		if uid, found = info.Sys().(*syscall.Stat_t).Uid, true; uid != 0 {
			break
		}
	}
	return uid, found, nil
}

// CheckUser fails if the existing user u, who owns an imported document root, cannot become the user of the
// site. The user needs a valid name, an id in the range for sites, a group of its own, no other site, and no
// conflict on any node.
func (p *Plan) CheckUser(u *account.Account) error {
	cannot := func(format string, args ...any) error {
		return fault.New(fault.Failed, "its document root is owned by user %s, %w", u.Name, fmt.Errorf(format, args...))
	}
	wrong := site.CheckUser(u.Name)
	switch {
	case wrong != nil:
		return cannot("and %w", wrong)
	case u.UID < p.uids.First || u.UID > p.uids.Last:
		return cannot("whose id %d is not in site.uid_range %d-%d", u.UID, p.uids.First, p.uids.Last)
	case !u.Alone:
		return cannot("who has no private group with the same name and id")
	case u.Expires:
		return cannot("whose account has an expiry date")
	}
	row, err := p.editor.Store.SiteOfUser(p.ctx, u.Name, u.UID)
	if err != nil {
		return err
	}
	if row != nil {
		return cannot("who already belongs to site %s", row.Domain)
	}
	for i := range p.Change.Specs {
		if p.Change.Specs[i].User == u.Name {
			return cannot("who also owns that of %s", p.Change.Specs[i].Domain)
		}
	}

	// Every node has to have the same user, or none of that name or id.
	nodes, err := p.editor.Store.Members(p.ctx)
	for i := range nodes {
		for _, other := range nodes[i].Facts.Users {
			if other.Name != u.Name && other.UID != u.UID && other.GID != u.UID || other.Name == u.Name && other.UID == u.UID && other.GID == u.UID {
				continue
			}
			ids := fmt.Sprint(other.UID)
			if other.UID != other.GID {
				ids += fmt.Sprintf(":%d", other.GID)
			}
			return cannot("but node %s has %s with id %s", nodes[i].Name, other.Name, ids)
		}
	}
	return err
}
