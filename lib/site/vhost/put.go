package vhost

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Change is the new virtual host of a domain.
type Change struct {
	Domain   string            // or the name of a file that belongs to no site
	Text     string            // "" removes the virtual host
	Replaced []site.HiddenFile // files that the virtual host replaces: Put sets them aside, or with no text brings them back
}

// Put writes virtual hosts and has the server test the resulting configuration. If the test fails, Put
// restores the old files, and its error has the server's message. It does not reload the server, and
// does not test again what is in place already. The next Put or Reload undoes a Put that was killed. The
// caller keeps others from calling Put and Reload meanwhile.
func (s *Server) Put(ctx context.Context, changes []Change) error {
	if err := s.restore(); err != nil {
		return err
	}
	for _, c := range changes {
		if strings.ContainsAny(c.Domain, "/\x00") {
			return fault.New(fault.Usage, "%q is not a domain", c.Domain)
		}
	}
	list := s.Missing(changes)
	if len(list) == 0 && s.AddressesDiffer() == "" {
		return nil
	}
	if err := s.save(list); err != nil {
		return err
	}
	err := s.write(list)
	if err == nil {
		err = s.testChanged(ctx)
	}
	if err != nil {
		return errors.Join(err, s.restore())
	}
	return atomicfile.Remove(s.undo)
}

// Missing returns the changes that are not in place: the file differs, or a replaced file has yet to be set
// aside or brought back.
func (s *Server) Missing(changes []Change) (list []Change) {
	for _, c := range changes {
		moves := slices.ContainsFunc(c.Replaced, func(a site.HiddenFile) bool { return isAside(a) != (c.Text != "") })
		if moves || s.Difference(c.Domain, c.Text) != "" {
			list = append(list, c)
		}
	}
	return list
}

// Difference returns a message if the file of a virtual host differs from text, else "". If text is "", the
// file should not exist. It ignores the shared addresses, which AddressesDiffer compares.
func (s *Server) Difference(domain, text string) string {
	content, err := os.ReadFile(s.File(domain))
	switch {
	case errors.Is(err, fs.ErrNotExist) && text != "":
		return "its virtual host is missing: " + s.File(domain)
	case errors.Is(err, fs.ErrNotExist):
		return ""
	case err != nil:
		return err.Error()
	case text == "":
		return "its virtual host should not exist: " + s.File(domain)
	case withoutAddresses(string(content)) != withoutAddresses(WithRoot(s.Root, text)):
		return "its virtual host was changed: " + s.File(domain)
	}
	return ""
}

// UnknownSites returns the domains that have a virtual host of iwx on this server, and are not known.
func (s *Server) UnknownSites(known func(domain string) bool) (domains []string, err error) {
	entries, err := atomicfile.ReadDir(s.belowRoot(s.sites))
	for _, e := range entries {
		if domain := domainOf(e.Name()); domain != "" && !e.IsDir() && !known(domain) {
			domains = append(domains, domain)
		}
	}
	return domains, err
}

// save stores the current virtual hosts of the changed domains in two files. s.undo lets restore undo this
// Put, also after a crash. s.loaded lets a failed reload go back to the last good one, so it also has the
// certificates, and keeps the entry of a domain that it has already.
func (s *Server) save(changes []Change) error {
	loaded, err := s.readLoaded()
	if err != nil {
		return err
	}
	saved := lists.Set(lists.Map(loaded.Changes, func(c Change) string { return c.Domain }))
	certificate := regexp.MustCompile(regexp.QuoteMeta(host.At(s.Root).Certificates) + `/[0-9a-f]{32}\.pem`)
	var old []Change
	for _, c := range changes {
		text, err := atomicfile.ReadText(s.File(c.Domain))
		if err != nil {
			return err
		}
		present := Change{Domain: c.Domain, Text: text, Replaced: c.Replaced}
		old = append(old, present)
		if saved[c.Domain] {
			continue
		}
		loaded.Changes = append(loaded.Changes, present)
		for _, name := range certificate.FindAllString(text, -1) {
			if loaded.Certificates[name], err = os.ReadFile(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}
	if err := atomicfile.MkdirAll(filepath.Dir(s.undo), 0o700); err != nil {
		return err
	}
	if err := atomicfile.WriteJSON(s.loaded, loaded); err != nil {
		return err
	}
	return atomicfile.WriteJSON(s.undo, old)
}

// write writes or removes the virtual hosts of the changes, and sets aside or brings back the files that
// they replace. Then it updates the shared addresses in all virtual hosts of iwx.
func (s *Server) write(changes []Change) error {
	var files []atomicfile.New
	for _, c := range changes {
		if c.Text != "" && s.Difference(c.Domain, c.Text) != "" {
			files = append(files, atomicfile.New{Path: s.File(c.Domain), Data: []byte(WithRoot(s.Root, c.Text)), Mode: 0o644, UID: -1, GID: -1})
		}
	}
	if err := atomicfile.WriteAll(files); err != nil {
		return err
	}
	for _, c := range changes {
		var err error
		if c.Text == "" {
			err = atomicfile.Remove(s.File(c.Domain))
		}
		for i := 0; i < len(c.Replaced) && err == nil; i++ {
			err = setAside(c.Replaced[i], c.Text != "")
		}
		if err != nil {
			return err
		}
	}
	return s.shareAddresses()
}

// restore undoes a Put that failed or was killed, by writing the virtual hosts that it saved in s.undo. It
// does nothing if that file does not exist.
func (s *Server) restore() error {
	// Remove the temporary files that a killed Put was writing.
	names, _ := site.FileNames(s.belowRoot(s.sites))
	for _, name := range names {
		if name[0] != '.' || !strings.Contains(name, filePrefix) || !strings.HasSuffix(name, ".tmp") {
			continue
		}
		if err := atomicfile.Remove(filepath.Join(s.belowRoot(s.sites), name)); err != nil {
			return err
		}
	}
	text, err := atomicfile.ReadText(s.undo)
	if err != nil || text == "" {
		return err
	}
	var old []Change
	if err := json.Unmarshal([]byte(text), &old); err != nil {
		return err
	}
	if err := s.write(old); err != nil {
		return err
	}
	return atomicfile.Remove(s.undo)
}

// isAside reports whether the server does not find the file at its own path.
func isAside(a site.HiddenFile) bool { return atomicfile.IsMissing(a.From) }

// setAside hides a file of the configuration from the web server, or brings it back if aside is false. It
// removes a link, and renames any other file. It never overwrites a file. Repeating it is safe.
func setAside(file site.HiddenFile, aside bool) (err error) {
	if isAside(file) == aside {
		return nil
	}
	switch {
	case file.Link != "" && aside:
		var to string
		if to, err = os.Readlink(file.From); err == nil && to != file.Link {
			err = fault.New(fault.Failed, "%s now points to %s instead of %s", file.From, to, file.Link)
		}
		if err == nil {
			err = os.Remove(file.From)
		}
	case file.Link != "":
		err = os.Symlink(file.Link, file.From)
	case aside:
		err = atomicfile.RenameNew(file.From, file.To)
	default:
		if err = atomicfile.RenameNew(file.To, file.From); errors.Is(err, fs.ErrNotExist) {
			return nil // somebody has removed it
		}
	}
	if err != nil {
		return err
	}
	if file.To != "" {
		err = atomicfile.SyncDir(filepath.Dir(file.To))
	}
	return errors.Join(err, atomicfile.SyncDir(filepath.Dir(file.From)))
}

// TestChanges has the server test its configuration with the changes, in a copy. It changes no file that the server
// reads. The caller creates the directory scratch for the copy, empty and private, and removes it. The error
// has the server's message, with the original names of the files.
//
// Even in a test, apache2 and httpd run the modules in the configuration, and nginx opens its logs.
func (s *Server) TestChanges(ctx context.Context, scratch string, changes []Change) error {
	texts, removed := map[string]string{}, map[string]bool{}
	for _, c := range changes {
		if name := filepath.Base(s.File(c.Domain)); c.Text == "" {
			removed[name] = true
		} else {
			texts[name] = WithRoot(s.Root, c.Text)
		}
	}
	config, err := s.copyConfig(scratch, texts, func(name string) bool { return !removed[name] })
	if err != nil {
		return err
	}
	if err := s.testConfigFile(ctx, config); err != nil {
		text := strings.NewReplacer(filepath.Join(scratch, "sites")+"/", "", config, s.belowRoot(s.config)).Replace(err.Error())
		return &fault.Error{Code: fault.CodeOf(err), Hint: fault.HintOf(err), Err: errors.New(text)}
	}
	return nil
}

// copyConfig copies the server's main configuration file to scratch, and returns the path of the copy. In place of
// the real directory of virtual hosts, the copy includes scratch/sites. That has texts, by the names of their files,
// and links to those other files of the real directory that keep accepts.
func (s *Server) copyConfig(scratch string, texts map[string]string, keep func(name string) bool) (string, error) {
	sites := filepath.Join(scratch, "sites")
	if err := os.Mkdir(sites, 0o755); err != nil {
		return "", err
	}
	for name, text := range texts {
		if err := os.WriteFile(filepath.Join(sites, name), []byte(text), 0o644); err != nil {
			return "", err
		}
	}
	if err := linkFiles(s.belowRoot(s.sites), sites, func(name string) bool { _, written := texts[name]; return !written && keep(name) }); err != nil {
		return "", err
	}

	text, err := os.ReadFile(s.belowRoot(s.config))
	if err != nil {
		return "", err
	}
	include := regexp.MustCompile(`(?im)^([^#\n]*\binclude(?:optional)?\s+["']?)(?:` +
		regexp.QuoteMeta(s.belowRoot(s.sites)) + `|` + regexp.QuoteMeta(filepath.Base(s.sites)) + `)/`)
	if !include.Match(text) {
		return "", fault.New(fault.Failed, "%s does not include %s, so no sites are served from there", s.belowRoot(s.config), s.belowRoot(s.sites))
	}
	text = include.ReplaceAll(text, []byte("${1}"+strings.ReplaceAll(sites, "$", "$$")+"/"))
	dir := filepath.Join(scratch, "config")
	if err := os.Mkdir(dir, 0o755); err != nil {
		return "", err
	}
	config := filepath.Join(dir, filepath.Base(s.config))
	if err := os.WriteFile(config, text, 0o644); err != nil {
		return "", err
	}
	// nginx expects relative includes in the directory of its configuration.
	return config, linkFiles(filepath.Dir(s.belowRoot(s.config)), dir, func(name string) bool { return name != filepath.Base(s.config) })
}

// linkFiles links the files of a directory in another, if want accepts their names.
func linkFiles(from, to string, want func(name string) bool) error {
	names, err := site.FileNames(from)
	for _, name := range names {
		if want(name) {
			err = errors.Join(err, os.Symlink(filepath.Join(from, name), filepath.Join(to, name)))
		}
	}
	return err
}
