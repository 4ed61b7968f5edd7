package snapshot

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"net/url"
	"path"
	"slices"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Lacks says what a snapshot is missing, by the domain of a site or of mailboxes.
type Lacks map[string]string

// Everybody stands in Lacks for what affects all domains, or too many to list.
const Everybody = "all"

// Add records that something of a domain is missing.
func (l Lacks) Add(domain, what string) {
	if !strings.Contains(l[domain], what) {
		l[domain] = strings.TrimPrefix(l[domain]+"; "+what, "; ")
	}
}

// List returns each entry as "DOMAIN: WHAT", sorted.
func (l Lacks) List() (list []string) {
	for _, domain := range slices.Sorted(maps.Keys(l)) {
		list = append(list, domain+": "+l[domain])
	}
	return list
}

// Of returns what is missing of a domain; "" for nothing.
func (l Lacks) Of(domain string) string { return strings.Trim(l[domain]+"; "+l[Everybody], "; ") }

// lackTag begins the tags that hold the Lacks of a snapshot.
const lackTag = "lacks:"

func (l Lacks) tags() (tags []string) {
	const most, longest = 500, 200
	if len(l) > most {
		l = Lacks{Everybody: "parts of many sites"}
	}
	for domain, what := range l {
		tags = append(tags, lackTag+domain+":"+url.QueryEscape(fault.Shorten(what, longest)))
	}
	return tags
}

// Lacks returns what the snapshot is missing. Unlike Partial, that concerns single sites or mail domains.
func (s Snapshot) Lacks() Lacks {
	l := Lacks{}
	for _, rest := range lists.CutPrefix(s.Tags, lackTag) {
		domain, what, _ := strings.Cut(rest, ":")
		l[domain], _ = url.QueryUnescape(what) // tags has escaped it.
	}
	return l
}

// Mark adds lacks to a snapshot that has shown them only while it was taken. That replaces the snapshot, which an
// append-only repository does not allow.
func (r *Repository) Mark(ctx context.Context, id string, l Lacks) error {
	if r.settings.AppendOnly {
		return nil
	}
	return r.command(ctx, "tag", "--add", strings.Join(l.tags(), ","), id)
}

// anyDepth separates the sites' directories from the administrator's pattern in an exclusion of restic.
const anyDepth = "/*/**/"

// exclusions returns restic's options for caches and for backup.exclude. parents are the directories that contain those of
// the sites. The patterns apply only there, and never to dumps.
func (r *Repository) exclusions(parents, caches []string) (options []string) {
	for _, dir := range caches {
		options = append(options, "--exclude", patternBelow(dir)+cacheContent)
	}
	if caches != nil {
		options = append(options, "--exclude", "!"+CacheTag)
	}
	for _, parent := range parents {
		dir := patternBelow(path.Join(r.root, parent))
		for _, pattern := range r.settings.Exclude {
			options = append(options, "--exclude", dir+anyDepth+pattern)
		}
		if len(r.settings.Exclude) > 0 {
			options = append(options, "--exclude", "!"+dir+"/*/database*.sql")
		}
	}
	return options
}

// Excluded reports whether the snapshot was taken without a path, which is relative to the directory of a site, because
// of backup.exclude.
func (s Snapshot) Excluded(name string) bool {
	return slices.ContainsFunc(s.Excludes, func(exclusion string) bool {
		_, pattern, found := strings.Cut(exclusion, anyDepth)
		return found && matchesEnd(pattern, name)
	})
}

// ReadFile returns a small file of a snapshot, or nil if that does not have it.
func (r *Repository) ReadFile(ctx context.Context, s Snapshot, name string) (text []byte, err error) {
	if !slices.ContainsFunc(s.Paths, func(p string) bool { return strings.HasSuffix(p, path.Dir(name)) }) {
		return nil, nil
	}
	err = r.restic(ctx, call{args: []string{"dump", "--no-lock", s.ID, name}, stdout: func(out io.Reader) (err error) {
		text, err = io.ReadAll(out)
		return err
	}})
	if failedWith(err, "not found in snapshot") {
		return nil, nil
	}
	return text, err
}

// Change is a difference between two snapshots.
type Change struct {
	Path     string
	Modifier string // + added, - removed, M other content, T other type, U other mode, owner or link target
}

// Diff returns the changes from one snapshot to another below the directories.
func (r *Repository) Diff(ctx context.Context, from, to Snapshot, dirs []string) (list []Change, err error) {
	err = r.restic(ctx, call{args: []string{"diff", "--json", "--metadata", "--no-lock", from.ID, to.ID}, stdout: func(out io.Reader) error {
		for d := json.NewDecoder(out); d.More(); {
			var c Change
			if err := d.Decode(&c); err != nil {
				return fault.Errorf("cannot parse the output of restic diff: %w", err)
			}
			if slices.ContainsFunc(dirs, func(dir string) bool { return strings.HasPrefix(c.Path, dir+"/") && c.Path != dir+"/" }) {
				list = append(list, c)
			}
		}
		return nil
	}})

	// restic also reports other times and inodes, which all files have after a restore or a takeover.
	key := func(c Change) string { return strings.TrimSuffix(c.Path, "/") }
	touched := map[string]*[2]Attributes{}
	for _, c := range list {
		if c.Modifier == "U" {
			touched[key(c)] = new([2]Attributes)
		}
	}
	for i, s := range []Snapshot{from, to} {
		if err == nil && len(touched) > 0 {
			err = r.search(ctx, dirs, []Snapshot{s}, func(f File) {
				if both := touched[f.Path]; both != nil {
					both[i] = f.Attributes
				}
			}, func(string) {})
		}
	}
	return slices.DeleteFunc(list, func(c Change) bool { return c.Modifier == "U" && touched[key(c)][0] == touched[key(c)][1] }), err
}
