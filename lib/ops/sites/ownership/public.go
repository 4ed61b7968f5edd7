package ownership

import (
	"bytes"
	"context"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/site"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// Public knows which files of a user visitors can request.
type Public struct {
	tree Tree
	ways []way
}

// A way leads from a URL path of a site to a file or directory: its document root, or the target of a link in that.
type way struct {
	site      *site.Site
	url, name string
}

// FindPublic follows the document roots and static directories of the sites, and the links in them.
func FindPublic(ctx context.Context, t Tree, list []*site.Site) (*Public, error) {
	p := &Public{tree: t}
	for _, s := range lists.Filter(list, (*site.Site).ServesFiles) {
		root, _ := t.Resolve(s.RelativeRoot())
		p.ways = append(p.ways, way{s, "/", root})
	}
	for _, s := range lists.Filter(list, (*site.Site).HasWebApplication) {
		for _, static := range s.WebApplication().StaticDirectories() {
			dir, _ := t.Resolve(static.Directory)
			p.ways = append(p.ways, way{s, static.Path, dir})
		}
	}
	seen := map[way]bool{}
	for i := 0; i < len(p.ways); i++ {
		w := p.ways[i]
		key := way{w.site, "", w.name}
		if w.name == "" || seen[key] {
			continue
		}
		seen[key] = true
		err := archive.WalkIn(t.Dir, w.name, func(_ *os.Root, dir string, e fs.DirEntry) error {
			if name := path.Join(dir, e.Name()); e.Type() == fs.ModeSymlink {
				target, _ := t.Resolve(name)
				p.ways = append(p.ways, way{w.site, w.urlOf(name), target})
			}
			return ctx.Err()
		})
		if err != nil {
			return nil, err
		}
	}
	return p, nil
}

func (w way) urlOf(name string) string {
	rest, _ := filepath.Rel(w.name, name) // Both are relative.
	return path.Join(w.url, rest)
}

var (
	// handedOut matches the files that applications send by themselves, even from outside a document root.
	handedOut = input.Pattern(`(?i)/(uploads?|attachments|media|static|public)/(.*/)?[^./][^/]*$`)
	// refused matches names that the built-in virtual hosts never send.
	refused   = input.Pattern(`(~|\.(inc|bak|old|orig|save))$`)
	deniesAll = input.Pattern(`(?im)^\s*(deny from all|require all denied)`)
	exception = input.Pattern(`(?i)<(files|limit|if )|allow from|require all granted`)
)

// Reveals reports whether visitors might read a secret in a file with this text.
func (p *Public) Reveals(name string, text, secret []byte) bool {
	reached := false
	for _, w := range p.ways {
		if w.name != "" && Within(name, w.name) {
			if reached = true; bytes.Contains(p.sent(w, name, text), secret) {
				return true
			}
		}
	}
	return !reached && path.Ext(name) != ".php" && handedOut().MatchString(name) && bytes.Contains(text, secret)
}

// sent returns the part of a file's text that a site sends as it is.
func (p *Public) sent(w way, name string, text []byte) []byte {
	s, url := w.site, w.urlOf(name)
	closes := func(pattern string) bool { matches, _ := regexp.MatchString(pattern, url); return matches }
	switch {
	case strings.Contains(strings.ReplaceAll(url, "/.well-known/", "/"), "/."), refused().MatchString(url),
		slices.ContainsFunc(s.Closed, closes), path.Ext(url) == ".php" && s.PHP == "":
		return nil
	case path.Ext(url) == ".php":
		open := `<\?php\s`
		if slices.Contains(s.PHPSettings, "short_open_tag=on") {
			open = `<\?`
		}
		return regexp.MustCompile(`(?is)`+open+`('([^'\\\n]|\\.)*'|.)*?(\?>|$)`).ReplaceAll(text, nil)
	}
	if root, err := os.OpenRoot(p.tree.Dir); err == nil {
		defer root.Close()
		// Without that setting, the web server may be nginx.
		for dir := path.Dir(name); s.Htaccess != "" && dir != "." && Within(dir, w.name); dir = path.Dir(dir) {
			if rules := ReadText(root, dir+"/.htaccess", searchSize); exception().Match(rules) {
				break
			} else if deniesAll().Match(rules) {
				return nil
			}
		}
	}
	return text
}
