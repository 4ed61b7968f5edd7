package migrate

import (
	"bytes"
	"os"
	"path"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/database"
	"iwx/lib/ops/sites/appurl"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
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
}

var (
	serialized = input.Pattern(`[;{]s:\d+:\\?"`) // PHP stores the length of each string, so these cannot be edited
	multisite  = input.Pattern(`(?im)^\s*define\(\s*['"]MULTISITE['"]\s*,\s*(true|1)`)
)

// adaptFiles adapts all text files of a clone. If one still leads to the original, the clone starts suspended.
func (r *run) adaptFiles(original *site.Site, l logins) error {
	defer r.server.AnnounceIfSlow("adapt the files of the copy")()
	s, tree := &r.Sites[0], ownership.Tree{Site: original, Root: r.server.Root, Dir: r.staged(archive.FilesDir)}
	a := &adapter{logins: l, original: original, paths: r.move(tree, path.Join(r.server.Config.Homes(), r.as))}
	a.docroot, _ = tree.Resolve(original.RelativeRoot())
	var reasons []string
	if !r.moving {
		notes, shared, err := appurl.Isolate(r.ctx, tree)
		if err != nil {
			return err
		}
		a.domain, reasons, r.result.Notes = s.Domain, shared, append(r.result.Notes, notes...)
	}
	public, err := ownership.FindPublic(r.ctx, tree, []*site.Site{original})
	if err != nil {
		return err
	}
	var changed []string
	variablesFiles := tree.VariablesFiles()
	err = r.eachText(func(in *os.Root, name string, old []byte, whole bool) error {
		text, clean := a.adaptIfEditable(name, old, whole)
		if !bytes.Equal(text, old) {
			for _, d := range l.copies {
				if public.Reveals(name, text, []byte(d.Password)) {
					text = bytes.ReplaceAll(text, []byte(d.Password), nil)
					r.Skip("%s gets no database password, because visitors may be able to download it; check the original's too", name)
				}
			}
			if path.Dir(name) != site.HomeName || !bytes.Contains(text, []byte(database.LoginMark)) {
				changed = append(changed, name)
			}
			if err := in.WriteFile(path.Base(name), text, 0o600); err != nil {
				return err
			}
		}
		if !clean {
			reasons = append(reasons, "the settings in "+name+" still name the original's database, login or directory")
		}
		if r.moving && !clean {
			return r.withholdPasswords(in, name, text, whole, &a.logins)
		}
		if r.moving {
			return nil
		}
		if path.Base(name) == appurl.WordPressFile && multisite().Match(text) {
			reasons = append(reasons, name+" sets up a WordPress network, which redirects to the original until you change its domains there and in the copy's database")
		}
		if path.Base(name) == ".htaccess" && appurl.Pattern(original).Match(text) || appurl.IsSet(text, original) {
			r.Skip("%s contains the original's address, and may redirect visitors there", name)
		} else if appurl.ListsHosts(name, variablesFiles) && appurl.Mentions(text, original) {
			r.Skip("%s contains the original's domain; the copy may refuse its visitors until you change that", name)
		}
		return nil
	})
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
	return err
}

// withholdPasswords overwrites the database passwords that are left in a file, since they open the databases of an
// account that the site is leaving.
func (r *run) withholdPasswords(in *os.Root, name string, text []byte, whole bool, l *logins) error {
	masked := l.mask(text)
	switch {
	case bytes.Equal(masked, text):
		return nil
	case !whole:
		r.Skip("%s is too large to edit, and contains a database password of account %s; change that password", name, r.copyOf)
		return nil
	}
	r.Skip("a database password of account %s is overwritten in the copy of %s", r.copyOf, name)
	return in.WriteFile(path.Base(name), masked, 0o600)
}

// adaptIfEditable is adapt for what readText has read. It leaves a part of a large file and serialized data as they are.
func (a *adapter) adaptIfEditable(name string, old []byte, whole bool) (_ []byte, clean bool) {
	text, clean := a.adapt(name, old)
	if !bytes.Equal(text, old) && (!whole || serialized().Match(old)) {
		return old, false
	}
	return text, clean
}

// adapt returns the text of a file for the clone, and whether it is free of the original's logins.
func (a *adapter) adapt(name string, text []byte) (_ []byte, clean bool) {
	text = a.paths.apply(text)
	switch path.Base(name) {
	case appurl.WordPressFile:
		if text = a.replaceInWordPress(text); a.domain != "" {
			text = appurl.SetInWordPress(text, a.original, a.domain, a.docroot, path.Dir(name))
		}
	case appurl.EnvFile:
		if a.domain != "" {
			text = appurl.SetInEnv(text, a.original, a.domain)
		}
	default:
		return a.replace(text)
	}
	text, clean = a.replace(text)
	return text, clean && (strings.Contains(name, "/vendor/") || !a.namesOther(text))
}
