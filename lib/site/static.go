package site

import (
	"cmp"
	"path"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// Static is a directory of a web application's files that the web server serves itself.
type Static struct {
	Path      string // of their URLs, such as "/static"
	Directory string // relative to Site.Dir
}

const maxStatic = 10

var staticPath = input.Pattern(`^(/[\w~+@-][\w.~+@-]{0,59}){1,8}$`)

// ParseStatic returns an element of Program.Static for the value of --static, which is DIR or PATH=DIR. DIR may be
// absolute. CheckPrograms validates the result.
func (s *Site) ParseStatic(text string) string {
	urlPath, dir, hasPath := strings.Cut(text, "=")
	if !hasPath {
		urlPath, dir = path.Base(text), text
	}
	return path.Join("/", urlPath) + "=" + s.Relative(dir)
}

// Relative returns a path that is absolute or relative to Dir in the latter form, unless it is outside Dir.
func (s *Site) Relative(name string) string { return path.Clean(strings.TrimPrefix(name, s.Dir+"/")) }

// StaticDirectories returns the parsed form of Static.
func (p Program) StaticDirectories() []Static {
	var list []Static
	for _, text := range p.Static {
		urlPath, dir, _ := strings.Cut(text, "=")
		list = append(list, Static{Path: urlPath, Directory: dir})
	}
	return list
}

// checkStatic validates the static directories of a program. docroot is Settings.Docroot.
func (p Program) checkStatic(docroot string) error {
	if len(p.Static) > 0 && !p.Web {
		return fault.New(fault.Usage, "only a web application can have static directories")
	}
	if len(p.Static) > maxStatic {
		return fault.New(fault.Usage, "expected at most %d static directories, not %d", maxStatic, len(p.Static))
	}
	list := p.StaticDirectories()
	for i, static := range list {
		if err := static.check(); err != nil {
			return err
		}
		for _, private := range []string{cmp.Or(p.Directory, docroot, RootName), p.EnvFile} {
			if host.Within(private, static.Directory) {
				return fault.Hint(fault.New(fault.Usage, "static directory %s would publish the application's %s", static.Directory, private),
					"keep the static files in a directory of their own, such as %s/static", RootName)
			}
		}
		for _, earlier := range list[:i] {
			if host.Within(static.Path, earlier.Path) || host.Within(earlier.Path, static.Path) {
				return fault.New(fault.Usage, "static paths %s and %s overlap", earlier.Path, static.Path)
			}
		}
	}
	return nil
}

func (s Static) check() error {
	const example = "for example: --static /assets=" + RootName + "/dist"
	switch {
	case !isAppDir(s.Directory) || s.Directory == SitesName:
		return fault.Hint(fault.New(fault.Usage, "static directory %.100q is outside the site: expected a directory in its %s or %s",
			s.Directory, RootName, SitesName), example)
	case host.Within(s.Directory, HomeName):
		return fault.Hint(fault.New(fault.Usage, "the web server cannot read static directory %.100q, because only the user can enter %s",
			s.Directory, HomeName), "copy the files to a directory in %s", RootName)
	case !plainPath().MatchString(s.Directory):
		return fault.New(fault.Usage, "static directory %.100q may only contain letters, digits and / . _ + @ ~ -", s.Directory)
	case !staticPath().MatchString(s.Path):
		return fault.Hint(fault.New(fault.Usage, "static path %.100q is not a plain URL path below /", s.Path), example)
	}
	return nil
}
