package plan

import (
	"crypto/rand"

	"iwx/lib/database"
	"iwx/lib/ops/sites"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// setDatabase gives a site a database with the name of its user, or another name if the user existed before and its name
// has other characters.
func (p *Plan) setDatabase(s *site.Site) {
	s.Database = s.User
	if site.CheckUser(s.User) != nil {
		s.Database = site.UserFor(s.Domain, func(name string) bool { return p.users[name] })
	}
}

// login is how a site logs in to its database, which exists or has to be made again.
type login struct {
	server  *database.Server
	content *database.Content
	rotated bool // the site gets a new password
}

// checkLogin prepares RepairLogin: it connects to the database server and keeps the connection in p.login. It
// fails if the site's database is lost and has to be recovered from its dump first. It changes nothing on the
// server.
func (p *Plan) checkLogin(s *site.Site) error {
	server, err := database.Open(p.ctx, p.editor.Server)
	if err != nil {
		return err
	}
	content, err := server.Read(p.ctx, s.Database)
	if err != nil {
		return err
	}
	if !content.Exists(s.Database) && len(database.Lost(p.editor.Root, []*site.Site{s}, content)) > 0 {
		return fault.Hint(fault.New(fault.Failed, "%s has lost database %s of site %s", server, s.Database, s.Domain), "restore its last dump: iwx-site recover %s --database", s.Domain)
	}
	p.login = &login{server: server, content: content}
	return nil
}

// rotatePassword gives the site a new database password, which RepairLogin then sets. The salt is part of the site's
// state, so the password survives a restore and a takeover.
func (p *Plan) rotatePassword(s *site.Site) error {
	if s.Database == "" {
		return fault.Hint(fault.New(fault.Failed, "site %s has no database", s.Domain), "create one: iwx-site edit %s --database", s.Domain)
	}
	if err := p.checkLogin(s); err != nil {
		return err
	}
	s.DatabaseSalt, p.login.rotated = rand.Text(), true
	return nil
}

// RepairsLogin reports whether the site that was edited keeps its database, and is to get a new login for it.
func (p *Plan) RepairsLogin() bool { return p.login != nil }

// RepairLogin restores the database accounts of a site, and rewrites the files with its login. Call it last,
// because running programs may have to log in again, and only if RepairsLogin returns true. Repeating it is
// safe.
func (p *Plan) RepairLogin(s *site.Site) (err error) {
	server, content := p.login.server, p.login.content
	if content.Exists(s.Database) {
		err = server.LetIn(p.ctx, s)
	} else { // it never had tables
		_, err = server.Create(p.ctx, s)
	}
	if err == nil && p.login.rotated {
		err = server.LockOut(p.ctx, s, content)
	}
	if err != nil {
		return err
	}
	usersOwnFiles, err := server.PutLogin(s) // these are not replaced
	for _, warning := range sites.LoginWarnings(usersOwnFiles) {
		p.ctx.Warnf("%s", warning)
	}
	return err
}
