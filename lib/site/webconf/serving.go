package webconf

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// Serving returns the website that answers to a name at port 80 or 443, or nil. It has the name, or a pattern such as
// *.example.org. Patterns that match any domain, such as _, *, or www.* of nginx, do not count: a site with the name
// takes precedence. But apache uses the first virtual host that matches, so that they count if they come before
// those of sites.
func (s *Served) Serving(name string) *Found {
	labels := strings.Split(name, ".")
	elsewhere := strings.Join(append(labels[:max(0, len(labels)-2)], "iwx", "invalid"), ".") // the name in another domain
	exactly := func(_ *block, pattern string) bool { return plainName(pattern) == name }
	byPattern := func(b *block, pattern string) bool {
		anyDomain := s.covers(pattern, elsewhere)
		return s.covers(pattern, name) && (!anyDomain || s.syntax != "nginx" && !b.afterSites)
	}
	for _, answers := range []func(*block, string) bool{exactly, byPattern} {
		for i := range s.Found {
			for _, b := range s.Found[i].blocks {
				if b.public() && slices.ContainsFunc(b.names, func(pattern string) bool { return answers(b, pattern) }) {
					return &s.Found[i]
				}
			}
		}
	}
	return nil
}

// Hides returns the other website that would answer to a name of f if f became a site, or nil. In apache, that is a
// website with a pattern, in a file before those of sites.
func (s *Served) Hides(f *Found) *Found {
	if s.syntax == "nginx" {
		return nil // names take precedence over patterns
	}
	for i := range s.Found {
		for _, b := range s.Found[i].blocks {
			if b.afterSites || !b.public() || slices.Contains(f.blocks, b) {
				continue
			}
			for _, name := range f.Names {
				if slices.ContainsFunc(b.names, func(pattern string) bool { return s.covers(pattern, plainName(name)) }) {
					return &s.Found[i]
				}
			}
		}
	}
	return nil
}

// public reports whether a virtual host is at a port of sites.
func (b *block) public() bool {
	return slices.ContainsFunc(b.listens, func(listen string) bool {
		_, port := splitListen(listen)
		return port == "80" || port == "443" || port == "*"
	})
}

// covers reports whether a pattern matches a name. In apache, * matches any text and ? a character (ServerAlias). In
// nginx, * matches one or more labels at either end, a name that begins with a dot also matches all names below it,
// and ~ begins a regular expression (server_name).
func (s *Served) covers(pattern, name string) bool {
	if !strings.HasPrefix(pattern, "~") {
		pattern = plainName(pattern)
	}
	switch {
	case s.syntax != "nginx":
		if !strings.ContainsAny(pattern, "*?") {
			return false
		}
		return matches("^"+strings.NewReplacer(`\*`, ".*", `\?`, ".").Replace(regexp.QuoteMeta(pattern))+"$", name)
	case strings.HasPrefix(pattern, "~"):
		return matches(pattern[1:], name)
	case strings.HasPrefix(pattern, "."):
		return strings.HasSuffix("."+name, pattern)
	case strings.HasPrefix(pattern, "*."):
		return strings.HasSuffix(name, pattern[1:])
	}
	begin, more := strings.CutSuffix(pattern, "*")
	return more && strings.HasPrefix(name, begin)
}

// lookaround matches a condition of Perl's regular expressions that Go's do not have.
var lookaround = input.Pattern(`\(\?<?[=!][^()]*\)`)

// matches reports whether a regular expression matches in a name. An invalid one matches nothing.
func matches(pattern, name string) bool {
	re, err := regexp.Compile("(?i)" + lookaround().ReplaceAllString(pattern, ""))
	return err == nil && re.MatchString(name)
}

// HideFile returns how to hide a file of the configuration from the server: remove it if it is a link, like a2dissite(8),
// or else rename it. It fails if that is not possible.
func (s *Served) HideFile(file string) (site.HiddenFile, error) {
	a := site.HiddenFile{From: file}
	const most = 3
	extra, more := s.extra[file], ""
	if len(extra) > most {
		more = " and more"
	}
	switch {
	case !s.config.listed[file]:
		return a, fault.Hint(fault.New(fault.Failed, "stands in %s, which the configuration names", file),
			"move it to a file of its own, in the directory where the server looks for virtual hosts")
	case len(extra) > 0:
		return a, fault.Hint(fault.New(fault.Failed, "shares %s with %s", file, strings.Join(extra[:min(most, len(extra))], ", ")+more), "move it to a file of its own")
	}
	info, err := os.Lstat(file)
	if err != nil {
		return a, err
	}
	if info.Mode()&fs.ModeSymlink != 0 {
		a.Link, err = os.Readlink(file)
		return a, err
	}
	// Use the directory above if the server would also include the new name, with a pattern such as *.
	for _, dir := range []string{filepath.Dir(file), filepath.Dir(filepath.Dir(file))} {
		a.To = filepath.Join(dir, filepath.Base(file)+".iwx-imported")
		if !slices.ContainsFunc(s.config.globs, func(pattern string) bool {
			match, err := filepath.Match(pattern, a.To)
			return err == nil && match && mayMatchHidden(pattern, a.To)
		}) {
			break
		}
	}
	if _, err := os.Lstat(a.To); err == nil {
		return a, fault.Hint(fault.New(fault.Failed, "stands in %s, and there is no room for it at %s", file, a.To), "remove %s, or give it another name", a.To)
	}
	return a, nil
}
