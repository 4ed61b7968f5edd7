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

// Serving returns the existing website that answers to name at port 80 or 443, or nil. An exact name comes
// before a pattern such as *.example.org. A pattern that matches in any domain, such as * or www.*, does not
// count, since a site with the name would take precedence. In Apache it does count if it comes before the
// sites: Apache uses the first match.
func (s *Served) Serving(name string) *Website {
	labels := strings.Split(name, ".")
	elsewhere := strings.Join(append(labels[:max(0, len(labels)-2)], "iwx", "invalid"), ".") // the name in another domain
	exactly := func(_ *block, pattern string) bool { return plainName(pattern) == name }
	byPattern := func(b *block, pattern string) bool {
		anyDomain := s.covers(pattern, elsewhere)
		return s.covers(pattern, name) && (!anyDomain || s.syntax != "nginx" && !b.afterSites)
	}
	for _, answers := range []func(*block, string) bool{exactly, byPattern} {
		for i := range s.Websites {
			for _, b := range s.Websites[i].blocks {
				if b.public() && slices.ContainsFunc(b.names, func(pattern string) bool { return answers(b, pattern) }) {
					return &s.Websites[i]
				}
			}
		}
	}
	return nil
}

// Hides returns another website that would get the requests for a name of f once f is a site, or nil. That
// happens only in Apache, which uses the first match: the other website has a matching pattern, in a file
// before those of sites.
func (s *Served) Hides(f *Website) *Website {
	if s.syntax == "nginx" {
		return nil // names take precedence over patterns
	}
	for i := range s.Websites {
		for _, b := range s.Websites[i].blocks {
			if b.afterSites || !b.public() || slices.Contains(f.blocks, b) {
				continue
			}
			for _, name := range f.Names {
				if slices.ContainsFunc(b.names, func(pattern string) bool { return s.covers(pattern, plainName(name)) }) {
					return &s.Websites[i]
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

// covers reports whether a pattern matches a name. In apache, * matches any text and ? a character
// (ServerAlias). In nginx, * matches one or more labels at either end, a name that begins with a dot also
// matches all names below it, and ~ begins a regular expression (server_name).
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

// HideFile plans how to hide a configuration file from the server, and changes nothing. A link is to be
// removed, as by a2dissite(8), and another file renamed. It fails if the file is included by name and not by
// a pattern, if it contains more than virtual hosts, or if the new name exists.
func (s *Served) HideFile(file string) (site.HiddenFile, error) {
	hidden := site.HiddenFile{From: file}
	const most = 3
	extra, more := s.extra[file], ""
	if len(extra) > most {
		more = " and more"
	}
	switch {
	case !s.config.listed[file]:
		return hidden, fault.Hint(fault.New(fault.Failed, "is defined in %s, which the configuration includes by name", file),
			"move it to its own file in the web server's virtual host directory")
	case len(extra) > 0:
		return hidden, fault.Hint(fault.New(fault.Failed, "shares %s with %s", file, strings.Join(extra[:min(most, len(extra))], ", ")+more), "move it to its own file")
	}
	info, err := os.Lstat(file)
	if err != nil {
		return hidden, err
	}
	if info.Mode()&fs.ModeSymlink != 0 {
		hidden.Link, err = os.Readlink(file)
		return hidden, err
	}
	// Use the directory above if the server would also include the new name, with a pattern such as *.
	for _, dir := range []string{filepath.Dir(file), filepath.Dir(filepath.Dir(file))} {
		hidden.To = filepath.Join(dir, filepath.Base(file)+".iwx-imported")
		if !slices.ContainsFunc(s.config.globs, func(pattern string) bool {
			match, err := filepath.Match(pattern, hidden.To)
			return err == nil && match && mayMatchHidden(pattern, hidden.To)
		}) {
			break
		}
	}
	if _, err := os.Lstat(hidden.To); err == nil {
		return hidden, fault.Hint(fault.New(fault.Failed, "is defined in %s, which cannot be renamed because %s exists", file, hidden.To), "remove or rename %s", hidden.To)
	}
	return hidden, nil
}
