package plan

import (
	"maps"
	"slices"

	"iwx/lib/archive"
	"iwx/lib/archive/reconcile"
	"iwx/lib/site"
	"iwx/lib/state"
)

// Revival plans the return of a deleted site with all the settings that it had. present are the sites that have the
// name of its user by now.
func (p *Plan) Revival(former *state.FormerSite, present []*site.Site) (*Account, error) {
	s := former.Site
	rejoined, err := p.rejoinUser(&s)
	if err != nil {
		return nil, err
	}
	regrant(&s, &former.Account)
	a := &Account{Former: &s}
	if rejoined {
		a.Before = present
	}
	if err := p.recallPasswords(a, rejoined); err != nil {
		return nil, err
	}
	want := archive.Describe(s.User, []*site.Site{&s})

	// An expired certificate is left behind. An automatic one is issued again.
	if described := &want.Sites[0]; s.Certificate != "" && !described.AutoTLS {
		described.Certificate = string(former.Pair)
		if p.normalizeCertificate(described, s.Names()) != nil || described.Certificate == "" {
			p.Change.Warnings = append(p.Change.Warnings, s.Domain+" has no usable certificate; add one: iwx-site edit "+s.Domain+" --tls auto")
		}
	}
	s.Certificate, p.Change.Revived = "", map[string]bool{s.Domain: true}
	a.Plan, err = reconcile.Make(reconcile.Request{Op: reconcile.Restore, Have: archive.Describe(s.User, a.Before), Want: want})
	return a, err
}

// recallPasswords moves the passwords that the customer had set by SQL from the returning site into the plan. Unless the
// site has rejoined its account, the logins that the sites share return too, as the last of them has left them.
func (p *Plan) recallPasswords(a *Account, rejoined bool) error {
	s := a.Former
	a.ChosenHashes = map[string]string{}
	maps.Copy(a.ChosenHashes, s.ChosenHashes)
	s.ChosenHashes = nil
	if rejoined {
		return nil
	}
	last, err := p.editor.Store.FormerSiteOfUser(p.ctx, s.User)
	if err != nil {
		return err
	}
	if last != nil && last.UID == s.UID {
		maps.Copy(a.ChosenHashes, last.ChosenHashes)
	}
	for i, u := range s.DatabaseUsers {
		s.DatabaseUsers[i] = u.WithHash(a.ChosenHashes[u.Name])
	}
	return nil
}

// regrant gives the database users that still exist the privileges that they had on a returning site's database.
func regrant(s *site.Site, then *site.Account) {
	s.DatabaseUsers = slices.Clone(s.DatabaseUsers)
	for i, u := range s.DatabaseUsers {
		if old := then.DatabaseUser(u.Name); old != nil && old.Grants[s.Database] != "" {
			s.DatabaseUsers[i].Grants = map[string]string{s.Database: old.Grants[s.Database]}
			maps.Copy(s.DatabaseUsers[i].Grants, u.Grants)
		}
	}
}
