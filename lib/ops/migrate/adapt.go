package migrate

import (
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/ops/sites/appurl"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// adapter changes the files of a clone, so that it uses its own databases, directory and address.
type adapter struct {
	logins
	original *site.Site
	domain   string // "" to keep the address
	docroot  string // with links resolved
	paths    moves
	target   *target // nil for a new site

	installations []installation // of WordPress in the original
}

var (
	serialized = input.Pattern(`[;{]s:\d+:\\?"`) // PHP stores the length of each string, so these cannot be edited
	multisite  = input.Pattern(`(?im)^\s*define\(\s*['"]MULTISITE['"]\s*,\s*(true|1)`)
)

// adaptFiles adapts all text files of a clone. If one still leads to the original, a new clone starts suspended.
// An existing site is not taken offline, so it fails instead.
func (r *run) adaptFiles(original *site.Site, t *target, l logins, installations []installation) error {
	defer r.server.AnnounceIfSlow("adapt the files of the copy")()
	s, tree := &r.Sites[0], ownership.Tree{Site: original, Root: r.server.Root, Dir: r.staged(archive.FilesDir)}
	a := &adapter{logins: l, original: original, target: t, installations: installations, paths: r.move(tree, path.Join(r.server.Config.Homes(), r.as))}
	a.docroot, _ = tree.Resolve(original.RelativeRoot())
	var reasons []string
	if !r.moving {
		a.domain = s.Domain
	}
	var live *os.Root
	own := &ownSettings{}
	if t != nil {
		var err error
		if own, err = a.withdrawSettings(tree); err != nil {
			return err
		}
		if err := r.dropSettingsCaches(tree); err != nil {
			return err
		}
		live, reasons = t.files, own.reasons
	}
	if !r.moving {
		notes, shared, err := appurl.Isolate(r.ctx, tree, live)
		if err != nil {
			return err
		}
		reasons, r.result.Notes = append(reasons, shared...), append(r.result.Notes, notes...)
	}
	relocation := &Relocation{adapter: *a, tree: tree, newOwner: r.moving}
	if !r.moving {
		variablesFiles := tree.VariablesFiles()
		relocation.inspect = func(name string, text []byte) {
			if path.Base(name) == appurl.WordPressFile && multisite().Match(text) {
				reasons = append(reasons, name+" sets up a WordPress network, which redirects to the original until you change its domains there and in the copy's database")
			}
			if path.Base(name) == ".htaccess" && appurl.Pattern(original).Match(text) || appurl.IsSet(text, original) {
				r.Skip("%s contains the original's address, and may redirect visitors there", name)
			} else if appurl.ListsHosts(name, variablesFiles) && appurl.Mentions(text, original) {
				r.Skip("%s contains the original's domain; the copy may refuse its visitors until you change that", name)
			}
		}
	}
	moved, err := relocation.Files(r.ctx)
	if err != nil {
		return err
	}
	if t != nil {
		if err := t.checkLoginsKnown(l, tree, moved.Unadapted); err != nil {
			return err
		}
		for _, name := range slices.Sorted(maps.Keys(own.texts)) {
			relocation.inspect(name, own.texts[name])
		}
		if err := own.restore(t, tree); err != nil {
			return err
		}
		if err := r.keepPasswords(t, tree); err != nil {
			return err
		}
	}
	r.notePasswords(moved)
	changed := moved.Changed
	if len(own.differing) > 0 {
		note := s.Domain + " keeps its own " + human.JoinAtMost(own.differing, 20) + "; add any new settings by hand"
		r.result.Notes = append(r.result.Notes, note)
	}
	for _, name := range moved.Unadapted {
		reasons = append(reasons, "the settings in "+name+" still name the original's database, login or directory")
	}
	for i, p := range s.Programs {
		text, clean := a.replace([]byte(strings.Join(p.Command, "\x00")))
		if s.Programs[i].Command = strings.Split(string(text), "\x00"); !clean {
			reasons = append(reasons, "the command of "+p.String()+" still names the original's database or login")
		}
		if p.Web && !r.moving { // Its settings can be anywhere and in any language, so no search could clear it.
			reasons = append(reasons, "its "+p.String()+" may share a database, a cache or a queue with the original")
		}
		if !p.Web && !r.moving {
			r.result.Notes = append(r.result.Notes, "a copy's workers start out stopped: iwx-site program start "+s.Domain+" "+p.Name)
		}
	}
	for i, setting := range s.PHPSettings { // Browsers would reject the copy's cookie, or send it to the original.
		if name, _, _ := strings.Cut(setting, "="); name == "session.cookie_domain" && !r.moving {
			s.PHPSettings[i], changed = name+"="+s.Domain, append(changed, name)
		}
	}
	if s.Proxy != "" && !r.moving {
		reasons = append(reasons, "it forwards requests to the original's application at "+s.Proxy)
	}
	if len(reasons) > 0 && t != nil && !t.site.OwnSettings().Suspended {
		return refuseToSuspend(s.Domain, original, lists.Unique(reasons))
	}
	if slices.Sort(changed); changed != nil {
		r.result.Notes = append(r.result.Notes, "adapted to the copy: "+human.JoinAtMost(changed, 20))
	}
	for _, reason := range lists.Unique(reasons) {
		r.Skip("the copy is suspended, because %s", reason)
	}
	if s.Suspended = reasons != nil; s.Suspended && !r.moving {
		r.result.Notes = append(r.result.Notes, "hint: the copy's database logins are in its home/database*.php; once it no longer uses the original: iwx-site resume "+s.Domain)
	} else if original.Suspended && !r.moving {
		r.Skip("%s is suspended, which does not carry over to the copy; to suspend that too: iwx-site suspend %s", original.Domain, s.Domain)
	}
	return nil
}

// dropSettingsCaches removes the staged files in which the source's settings would outlive those of the target.
func (r *run) dropSettingsCaches(staged ownership.Tree) error {
	dropped, err := appurl.DropSettingsCaches(r.ctx, staged)
	if len(dropped) > 0 {
		r.result.Notes = append(r.result.Notes, "left out, because the source's settings are cached there: "+human.JoinAtMost(dropped, 20))
	}
	return err
}

// refuseToSuspend returns the error for an existing site that would have to stay offline with the files of source.
func refuseToSuspend(domain string, source *site.Site, reasons []string) error {
	err := fault.New(fault.Failed, "site %s would go offline with the files of %s, so nothing is replaced: %s",
		domain, source.Domain, strings.Join(reasons, "; "))
	return fault.Hint(err, "correct that in %s\nor suspend the site first, and resume it once you have corrected its new files: iwx-site suspend %s",
		source.Domain, domain)
}

// notePasswords warns of the files whose database passwords could not simply be replaced.
func (r *run) notePasswords(moved *Relocated) {
	for _, name := range moved.Public {
		r.Skip("%s gets no database password, because visitors may be able to download it; check the original's too", name)
	}
	for _, name := range moved.Masked {
		r.Skip("a database password of account %s is overwritten in the copy of %s", r.copyOf, name)
	}
	for _, name := range moved.Unmasked {
		r.Skip("%s is too large to edit, and contains a database password of account %s; change that password", name, r.copyOf)
	}
}

// isEditable reports whether what readText has read is a whole file, and has no serialized data.
func isEditable(text []byte, whole bool) bool { return whole && !serialized().Match(text) }

// adapt returns the text of a file for the clone, and whether it is free of the original's logins.
func (a *adapter) adapt(name string, text []byte) (_ []byte, clean bool) {
	if a.target != nil {
		text = a.target.keepLogins(name, text)
	}
	if a.target != nil && appurl.IsSettingsFile(name) {
		text = appurl.KeepURL(text, a.target.read(name), a.original, a.target.site)
	}
	text, clean = a.replaceIn(name, a.paths.apply(text))
	switch base := path.Base(name); {
	case base != appurl.WordPressFile && base != appurl.EnvFile:
		return text, clean
	case a.domain != "":
		text = a.setAddress(name, text)
	}
	return text, clean && (strings.Contains(name, "/vendor/") || !a.namesOther(text))
}

// setAddress sets the clone's address in a wp-config.php or .env.
func (a *adapter) setAddress(name string, text []byte) []byte {
	if path.Base(name) != appurl.WordPressFile {
		return appurl.SetInEnv(text, a.original, a.domain)
	}
	found := a.installationIn(path.Dir(name))
	text = appurl.SetInWordPress(text, a.original, a.domain, found.home, found.files)
	if a.target != nil && a.target.keepsAddressRows {
		return appurl.WithoutAddress(text)
	}
	return text
}
