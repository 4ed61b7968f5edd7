package plan

import (
	"cmp"
	"reflect"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/site/webconf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Edit validates the flags of iwx-site edit in v, and applies them to s. The caller then adds s to the change
// with Put.
func (p *Plan) Edit(s *site.Site, v *Edit) error {
	toAdd, err := site.ParseAliases(s.Domain, v.Alias)
	if err != nil {
		return err
	}
	toRemove, err := site.ParseAliases(s.Domain, v.NoAlias)
	if err != nil {
		return err
	}
	for _, name := range toRemove {
		if !slices.Contains(s.Aliases, name) {
			return fault.New(fault.Usage, "%s is not an alias of site %s", name, s.Domain)
		}
	}
	before := *s
	s.Aliases = slices.DeleteFunc(slices.Concat(before.Aliases, toAdd), func(name string) bool { return slices.Contains(toRemove, name) })
	s.Aliases = lists.Unique(s.Aliases)
	if err := p.readNames(s.Names()); err != nil {
		return err
	}
	if err := p.checkFree(s, &before, s.User); err != nil {
		return err
	}
	added := slices.DeleteFunc(slices.Clone(s.Aliases), func(name string) bool { return slices.Contains(before.Aliases, name) })
	if err := p.checkUnserved(added); err != nil {
		return err
	}

	s.Template = cmp.Or(v.Template, s.Template)
	switch {
	case v.Shell:
		s.Shell = site.LoginShell
	case v.NoShell:
		s.Shell = site.NoShell
	}
	p.Change.KeepsHosts = reflect.DeepEqual(*v, Edit{NoShell: true})
	s.Localhost = (s.Localhost || v.Localhost) && !v.NoLocalhost
	p.htaccess = v.Htaccess != ""
	if err := cmp.Or(setPages(s, v.Index, v.Missing), setClosed(s, v.Close, v.NoClose)); err != nil {
		return err
	}
	if err := cmp.Or(append(v.apply(s), v.checkLoginLimit(s))...); err != nil {
		return err
	}
	if err := cmp.Or(p.setPHP(s, v.PHP), p.setQuota(s, v.Quota), s.SetDocroot(v.Docroot)); err != nil {
		return err
	}
	if v.Proxy != "" || len(added) > 0 && verifiesProxyNames(s) {
		if err := p.trustProxy(s); err != nil {
			return err
		}
	}
	if err := p.setApplication(s, v.AppDir, v.AppDatabase); err != nil {
		return err
	}
	if err := p.checkPHPSettings(s, v.PHPSet); err != nil {
		return err
	}
	// For a site that has a database, --database repairs its login.
	switch {
	case v.NewDatabasePassword:
		err = p.rotatePassword(s)
	case v.Database && s.Database != "":
		err = p.checkLogin(s.OwnDatabase())
	case v.Database:
		if err = p.readUsers(); err == nil {
			err = p.setDatabase(s)
		}
	}
	if err != nil {
		return err
	}

	// Set the certificate, or check that the present one can cover the new aliases.
	if err := checkTLS(v.TLS, v.TLSCert, v.TLSKey); err != nil {
		return err
	}
	switch {
	case v.TLS == none:
		s.Certificate, s.Challenges = "", ""
	case v.TLS != "":
		return p.setAuthority(s)
	case v.TLSCert != "":
		pair, err := readCertificate(p.ctx, s.Names(), v.TLSCert, "", v.TLSKey, p.editor.Now())
		if err != nil {
			return err
		}
		p.setCertificate(s, pair)
	case len(v.Alias) > 0 && s.Challenges != "":
		return p.checkWildcards(s)
	case len(v.Alias) > 0 && s.Certificate != "": // the certificate stays
		pem, err := p.editor.Store.SiteCertificate(p.ctx, s.Certificate)
		if err != nil {
			return err
		}
		return site.CheckCovers(pem, s.Names())
	}
	return nil
}

// setPages applies the flags --index, the names of the index files or "default", and --missing, which with
// "404" keeps missing paths from index.php. Empty values change nothing.
func setPages(s *site.Site, index []string, missing string) error {
	switch {
	case len(index) == 1 && index[0] == "default":
		s.Index = nil
	case len(index) > 0:
		names := make([]string, len(index))
		for i, name := range index {
			if names[i] = strings.TrimSpace(name); !webconf.IsIndex(names[i]) { // after a comma, people write a space
				return fault.New(fault.Usage, "--index: %.100q is not a file name", name)
			}
		}
		s.Index = names
	}
	if missing != "" {
		s.NotFound = missing == "404"
	}
	return nil
}

// setClosed adds and removes regular expressions of paths that nobody can request.
func setClosed(s *site.Site, toAdd, toRemove []string) error {
	for _, pattern := range toAdd {
		if err := site.CheckClosed(pattern); err != nil {
			return err
		}
	}
	for _, pattern := range toRemove {
		if !slices.Contains(s.Closed, pattern) {
			return fault.Hint(fault.New(fault.Usage, "site %s has no --close pattern %q", s.Domain, pattern), "iwx-site show %s", s.Domain)
		}
	}
	s.Closed = slices.DeleteFunc(slices.Concat(s.Closed, toAdd), func(pattern string) bool { return slices.Contains(toRemove, pattern) })
	s.Closed = lists.Unique(s.Closed)
	return nil
}
