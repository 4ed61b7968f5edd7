package migrate

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/archive/reconcile"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/sys/input"
)

// Other servers run the web server as a user of its own, so a file's mode can keep it from visitors. A site's own
// Apache runs as the owner of the files, so here such paths have to be closed.

// Beyond these limits, the whole directory or site is closed.
const (
	maxPrivateInDir  = 100
	maxPrivateInSite = 500
	maxVisitsOfLinks = 10_000 // links to directories, which can multiply the paths
)

// closePrivate closes the paths that the old web server could not read. readable has the mode bits that let it.
func (r *run) closePrivate(readable fs.FileMode) error {
	files, err := os.OpenRoot(r.stage)
	if err != nil {
		return err
	}
	defer files.Close()
	r.private = map[string][]string{}
	for _, s := range r.Sites {
		ranAsOwner := s.Htaccess == site.OwnHtaccess && strings.HasPrefix(r.ID, "iwx-")
		if r.op == reconcile.Clone || s.Htaccess == "" || ranAsOwner {
			continue
		}
		search := privateSearch{files: files, readable: readable, top: path.Join(archive.FilesDir, s.Root())}
		top, err := files.Stat(search.top)
		if err != nil || !top.IsDir() {
			continue
		}
		names, err := search.below("", []fs.FileInfo{top})
		if err != nil {
			return err
		}
		if len(names) > maxPrivateInSite || search.links > maxVisitsOfLinks {
			names = []string{""}
		}
		rules, _ := archive.ReadFile(files, search.top+"/.htaccess", settingsLimit)
		for _, name := range names {
			pattern := closingPattern(name, string(rules))
			r.private[s.Domain] = append(r.private[s.Domain], pattern)
			r.Skip("%.300q is closed to visitors, because file modes kept it, or many files in it, private; to open it: iwx-site edit %s --no-close %s",
				s.Domain+"/"+name, s.Domain, queue.Quote(pattern))
		}
	}
	return nil
}

const settingsLimit = 1 << 20

// privateSearch finds the private paths in a document root. Like the web server, it follows links.
type privateSearch struct {
	files    *os.Root
	top      string
	readable fs.FileMode
	links    int
}

// neverSent matches the scripts that ran as their owner on the old server too.
var neverSent = input.Pattern(`\.(php|f?cgi)$`)

// below searches dir, which is the last of parents.
func (p *privateSearch) below(dir string, parents []fs.FileInfo) (names []string, err error) {
	if parents[len(parents)-1].Mode()&0o011 == 0 {
		return []string{dir}, nil
	}
	entries, err := fs.ReadDir(anyNames{p.files}, path.Join(p.top, dir))
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		info, missing := e.Info()
		if e.Type() == fs.ModeSymlink {
			if info, missing = p.files.Stat(path.Join(p.top, name)); missing == nil && info.IsDir() {
				p.links++
			}
		}
		switch {
		case missing != nil || p.links > maxVisitsOfLinks || e.Name()[0] == '.' && e.Name() != ".well-known":
		case !info.IsDir():
			if info.Mode()&p.readable == 0 && info.Mode()&0o400 != 0 && !neverSent().MatchString(e.Name()) {
				names = append(names, name)
			}
		case !slices.ContainsFunc(parents, func(parent fs.FileInfo) bool { return os.SameFile(parent, info) }):
			more, err := p.below(name, append(parents, info))
			if err != nil {
				return nil, err
			}
			names = append(names, more...)
		}
	}
	if dir != "" && len(names) > maxPrivateInDir {
		names = []string{dir}
	}
	return names, err
}

// anyNames is like os.Root.FS, but also opens names that are not UTF-8.
type anyNames struct{ root *os.Root }

// Open implements fs.FS.
func (a anyNames) Open(name string) (fs.File, error) { return a.root.Open(name) }

// closingPattern returns the pattern for a path and all below it. If the rewrite rules lead into its first directory,
// as is common with public, it also covers the path without that.
func closingPattern(name, rules string) string {
	const longest = 480 // see site.CheckClosed
	pattern, end := "", "(/|$)"
	for _, c := range []byte(name) {
		if len(pattern) > longest {
			end = ""
		} else if c <= ' ' || c > '~' || strings.IndexByte(`"'\$`, c) >= 0 {
			pattern += fmt.Sprintf(`\x%02x`, c)
		} else {
			pattern += regexp.QuoteMeta(string(c))
		}
	}
	if first, rest, nested := strings.Cut(pattern, "/"); name == "" {
		end = ""
	} else if nested && strings.Contains(rules, first+"/$") {
		pattern = "(" + first + "/)?" + rest
	}
	return "^/" + pattern + end
}
