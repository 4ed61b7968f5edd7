package webconf

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// In Apache, sections anywhere in the configuration apply to a directory, and so do files such as .htaccess
// in all directories above. This file merges them for the document root of an existing virtual host and for
// that of its successor, and compares the results. It treats what it does not know as a difference.

// Successor is the virtual host of a new site that would replace others.
type Successor struct {
	Text   string            // of the virtual host
	Root   string            // its document root, a copy of the former one
	Links  bool              // the copy contains symbolic links
	Access map[string]string // the texts of files such as .htaccess in the copy, by their relative paths
}

// AccessFiles returns the names of files with settings for their directory, such as .htaccess. nginx has none.
func (s *Served) AccessFiles() []string {
	if s.syntax == "nginx" {
		return nil
	}
	names := []string{".htaccess"}
	for _, d := range directivesNamed(s.top, "accessfilename") {
		names = d.args
	}
	return names
}

// Lost compares a website with the new site that would replace it. It returns the directives that apply to
// only one of the two, each with its file and line. If there are none, the server will answer all requests
// as before. Lost fails if the text of the new virtual host is invalid.
func (s *Served) Lost(f *Website, by Successor) (list []string, err error) {
	newDirectives, err := s.config.parse(by.Text)
	if err != nil {
		return nil, err
	}
	if s.syntax == "nginx" {
		return distinct(s.lostNginx(f, newDirectives), strings.Clone), nil
	}
	newSections := sections(newDirectives)
	for _, d := range newDirectives {
		newSections = append(newSections, sections(d.body)...)
	}
	successor := s.settings(by.Root, newSections)
	for _, b := range f.blocks {
		if b.redirect != "" {
			continue
		}
		former := s.settings(f.Root, b.sections)
		list = append(list, former.differences(successor, by)...)
		// Files such as .htaccess in the directories above the document root do not apply to a copy.
		for dir := f.Root; dir != filepath.Dir(dir); {
			dir = filepath.Dir(dir)
			for _, name := range s.AccessFiles() {
				file := filepath.Join(dir, name)
				if _, err := os.Lstat(file); err == nil && s.settings(dir, b.sections).reads() {
					list = append(list, file)
				}
			}
		}
		for i := range b.sections { // for directories outside of the document root, which an Alias may serve
			if d := &b.sections[i]; len(d.body) > 0 && reaches(d, f.Root) == nowhere {
				list = append(list, d.withPlace())
			}
		}
	}
	return distinct(list, strings.Clone), nil
}

// sections returns the sections for directories.
func sections(list []directive) []directive {
	return directivesNamed(list, "directory", "directorymatch")
}

// withPlace returns the directive with its file and line, unless it is from a text of iwx.
func (d *directive) withPlace() string {
	if d.file == "" {
		return d.text
	}
	return fmt.Sprintf("%s (%s:%d)", d.text, d.file, d.line)
}

// reach is the part of a directory to which a section applies.
type reach int

const (
	nowhere reach = iota
	whole
	part // or unknown
)

// reaches returns whether a <Directory> or <DirectoryMatch> section applies to the whole of dir, to a part
// of it, or nowhere. If that is unknown, it returns part. A regular expression that would match the same
// files after dir is copied elsewhere counts as nowhere, since it makes no difference.
func reaches(d *directive, dir string) reach {
	switch {
	case len(d.args) == 0:
		return nowhere
	case d.name == "directorymatch" || len(d.args) > 1: // <Directory ~ PATTERN>
		if ignoresLocation(d.lastArg(), dir) {
			return nowhere
		}
		return part
	case strings.Contains(d.args[0], "$"):
		return part
	}
	pattern, names := pathParts(d.args[0]), pathParts(dir)
	for i := range min(len(pattern), len(names)) {
		if fits, err := path.Match(pattern[i], names[i]); !fits && err == nil && pattern[i] != names[i] {
			return nowhere
		}
	}
	if len(pattern) > len(names) {
		return part
	}
	return whole
}

// pathParts returns the names in a path.
func pathParts(dir string) []string {
	return strings.FieldsFunc(path.Clean(dir), func(r rune) bool { return r == '/' })
}

// ignoresLocation reports whether a pattern of <DirectoryMatch> matches the same files wherever dir is. That
// is so if no match can begin within the path of dir itself. If in doubt, it returns false.
func ignoresLocation(pattern, dir string) bool {
	pattern = strings.Replace(pattern, "(^|/)", "/", 1)
	pattern, anchored := strings.CutPrefix(pattern, "^")
	re, err := regexp.Compile(pattern)
	if err != nil || strings.Contains(pattern, "(?") {
		return false
	}
	prefix, _ := re.LiteralPrefix()
	for i := range dir {
		rest := dir[i:] + "/"
		n := min(len(rest), len(prefix))
		if rest[:n] == prefix[:n] {
			return false
		}
		if anchored {
			return true
		}
	}
	return true
}

// dirSettings are the merged settings of a directory.
type dirSettings struct {
	options         map[string]bool
	optionsAt       *directive  // the last Options directive
	classes, single []string    // words of AllowOverride and AllowOverrideList, in lower case
	require, order  *directive  // what restricts clients: a directive of Require, and one of Order, Allow or Deny; nil for none
	other           []directive // all other directives
	partial         []directive // sections that apply to a part of the directory, or may apply
}

// settings merges the sections of the server and of a virtual host for a directory: "How the sections are
// merged" in httpd's manual. Shorter paths come first, and for the same path the server's.
func (s *Served) settings(dir string, hostSections []directive) *dirSettings {
	merged := &dirSettings{options: map[string]bool{"followsymlinks": true}}
	var applied []directive
	for _, d := range s.top {
		switch d.name {
		case "options":
			merged.takeOptions(d)
		case "if", "elseif", "else": // the condition may depend on the path
			merged.partial = append(merged.partial, d)
		}
	}
	for _, d := range slices.Concat(sections(s.top), hostSections) {
		switch extent := reaches(&d, dir); {
		case extent == whole:
			applied = append(applied, d)
		case extent == part && len(d.body) > 0:
			merged.partial = append(merged.partial, d)
		}
	}
	slices.SortStableFunc(applied, func(a, b directive) int { return len(pathParts(a.args[0])) - len(pathParts(b.args[0])) })
	for _, d := range applied {
		merged.take(d.body)
	}
	return merged
}

// take merges the directives of a <Directory> section into the settings, as Apache does: later sections
// override earlier ones. A directive that depends on a module or version can restrict clients, but does not
// lift an earlier restriction.
func (s *dirSettings) take(body []directive) {
	var require, order []directive
	for _, d := range body {
		words := strings.Fields(strings.ToLower(strings.Join(d.args, " ")))
		switch d.name {
		case "options":
			s.takeOptions(d)
		case "allowoverride":
			s.classes = words
		case "allowoverridelist":
			// The template of iwx lists RewriteRule, and replaces its effect.
			s.single = slices.DeleteFunc(words, func(word string) bool { return strings.HasPrefix(word, "rewrite") })
		case "require", "requireall", "requireany", "requirenone":
			require = append(require, d)
		case "order", "allow", "deny", "satisfy":
			order = append(order, d)
		case "authmerging": // changes how sections are merged
			s.partial = append(s.partial, d)
		case "directoryindex":
			if !isIndex(d.args) {
				s.other = append(s.other, d)
			}
		default:
			s.other = append(s.other, d)
		}
	}
	s.takeRequire(require)
	s.takeOrder(order)
}

func certain(d directive) bool { return !d.conditional }

// takeRequire merges the Require directives of one section. s.require becomes the first that restricts
// clients. If all grant access and one is unconditional, it becomes nil.
func (s *dirSettings) takeRequire(require []directive) {
	restricts := slices.IndexFunc(require, func(d directive) bool {
		return d.name != "require" || !strings.EqualFold(strings.Join(d.args, " "), "all granted")
	})
	if restricts >= 0 {
		s.require = &require[restricts]
	} else if slices.ContainsFunc(require, certain) {
		s.require = nil
	}
}

// takeOrder merges the Order, Allow, Deny and Satisfy directives of one section (mod_access_compat). s.order
// becomes a directive that restricts clients, or nil if the section lets everybody in. Satisfy alone
// restricts nobody.
func (s *dirSettings) takeOrder(order []directive) {
	var restricts, allowsAll *directive
	sequence := "deny,allow"
	for i := range order {
		d := &order[i]
		text := strings.ToLower(strings.Join(d.args, " "))
		switch {
		case d.name == "order":
			sequence = text
			if text != "deny,allow" && restricts == nil {
				restricts = d // unless an Allow follows
			}
		case d.name == "deny":
			restricts = d
		case d.name == "allow" && text == "from all" && !d.conditional:
			allowsAll = d
		}
	}
	// "Allow from all" wins, unless a Deny is evaluated after it.
	if allowsAll != nil && (sequence == "deny,allow" || restricts == nil || restricts.name == "order") {
		restricts = nil
	}
	if restricts != nil || slices.ContainsFunc(order, certain) {
		s.order = restricts
	}
}

// takeOptions merges an Options directive. Words with a sign change the former options, others replace them.
func (s *dirSettings) takeOptions(d directive) {
	s.optionsAt = &d
	for i, word := range d.args {
		name := strings.ToLower(strings.TrimLeft(word, "+-"))
		if i == 0 && !strings.HasPrefix(word, "+") && !strings.HasPrefix(word, "-") {
			s.options = map[string]bool{}
		}
		switch name {
		case "none":
		case "all":
			for _, one := range []string{"indexes", "followsymlinks", "includes", "execcgi"} {
				s.options[one] = true
			}
		default:
			s.options[name] = !strings.HasPrefix(word, "-")
		}
	}
}

// links returns how freely Apache follows symbolic links.
func (s *dirSettings) links() int {
	switch {
	case s.options["followsymlinks"]:
		return 2
	case s.options["symlinksifownermatch"]:
		return 1
	}
	return 0
}

// reads reports whether Apache reads files such as .htaccess.
func (s *dirSettings) reads() bool {
	none := func(words []string) bool { return len(words) == 0 || slices.Equal(words, []string{"none"}) }
	return !none(s.classes) || !none(s.single)
}

// allows reports whether .htaccess may contain a directive.
func (s *dirSettings) allows(name string) bool {
	directives := map[string]string{ // by class: "Override" in httpd's manual
		"authconfig": "authtype authname authuserfile authgroupfile authbasicprovider require requireall requireany requirenone satisfy",
		"limit":      "order allow deny",
		"indexes":    "directoryindex indexoptions indexignore expiresactive expiresbytype expiresdefault",
		"fileinfo": `redirect redirectmatch redirectpermanent redirecttemp rewriteengine rewritecond rewriterule rewritebase
			errordocument addtype addcharset adddefaultcharset header setenv setenvif`,
	}
	return slices.Contains(s.classes, "all") || slices.Contains(s.single, name) ||
		slices.ContainsFunc(s.classes, func(class string) bool { return slices.Contains(strings.Fields(directives[class]), name) })
}

// differences compares the merged settings of an old document root, s, with those of the new site's. It
// returns the directives that cause a difference, each with its file and line. by describes the copied
// files.
func (s *dirSettings) differences(successor *dirSettings, by Successor) (list []string) {
	add := func(d *directive) {
		if d != nil {
			list = append(list, d.withPlace())
		}
	}
	for _, pair := range [][2]*directive{{s.require, successor.require}, {s.order, successor.order}} {
		if was, now := pair[0], pair[1]; was == nil || now == nil || was.withPlace() != now.withPlace() {
			add(was)
			add(now)
		}
	}

	// Options that have an effect on the files.
	for _, name := range []string{"includes", "includesnoexec", "execcgi", "multiviews"} {
		switch {
		case s.options[name] == successor.options[name]:
		case s.options[name]:
			add(s.optionsAt)
		default:
			add(successor.optionsAt)
		}
	}
	if by.Links && s.links() < successor.links() {
		add(s.optionsAt)
	}

	// All other directives that apply to one of them. Those of the successor's own text are intended.
	for _, pair := range [][2][]directive{{s.other, successor.other}, {successor.other, s.other}} {
		for i := range pair[0] {
			d := &pair[0][i]
			if d.file != "" && !slices.ContainsFunc(pair[1], func(o directive) bool { return o.withPlace() == d.withPlace() }) {
				add(d)
			}
		}
	}
	for _, d := range slices.Concat(s.partial, successor.partial) {
		if d.file != "" {
			add(&d)
		}
	}

	return append(list, s.onlyOneAllows(successor, by.Access)...)
}

// onlyOneAllows returns the directives in .htaccess files whose effect may change from the old settings s to
// successor: one of the two does not allow them, or s does not read such files. files has their texts by
// path. It returns none if both have the same AllowOverride.
func (s *dirSettings) onlyOneAllows(successor *dirSettings, files map[string]string) (access []string) {
	if slices.Equal(s.classes, successor.classes) && slices.Equal(s.single, successor.single) || !s.reads() && !successor.reads() {
		return nil
	}
	for file, text := range files {
		directives, err := parseApache(text)
		if err != nil {
			access = append(access, fmt.Sprintf("%s, which cannot be read: %v", file, err))
		}
		for _, d := range flatten(directives) {
			d.file = file
			switch {
			case !s.reads():
				access = append(access, d.withPlace()+", currently ignored")
			case !s.allows(d.name) || !successor.allows(d.name):
				access = append(access, d.withPlace())
			}
		}
	}
	slices.Sort(access)
	return access
}

// flatten returns the directives of list and of all its sections as one list. Of the sections themselves, it
// keeps only those with an effect of their own, such as <RequireAll> and <Limit>.
func flatten(list []directive) (found []directive) {
	for _, d := range list {
		if d.body == nil {
			found = append(found, d)
		}
		if strings.HasPrefix(d.name, "require") || strings.HasPrefix(d.name, "limit") {
			found = append(found, d) // it also has an effect itself
		}
		found = append(found, flatten(d.body)...)
	}
	return found
}
