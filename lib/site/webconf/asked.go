package webconf

import (
	"net"
	"path"
	"path/filepath"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"

	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// unixSocket matches the path of a socket, in the forms of both servers.
var unixSocket = input.Pattern(`unix:(/[^|:;"'\s]+)`)

// Sockets returns the addresses to which the configuration may pass requests for PHP-FPM, each once: the
// paths of all UNIX sockets that it names, and the IP:PORT of FastCGI servers.
func (s *Served) Sockets() (list []string) {
	add := func(addr string) {
		addr = strings.Replace(addr, "localhost:", "127.0.0.1:", 1)
		if host, _, err := net.SplitHostPort(addr); err == nil && net.ParseIP(host) != nil && !slices.Contains(list, addr) {
			list = append(list, addr)
		}
	}
	upstreams := map[string][]directive{}
	for _, d := range directivesNamed(s.top, "upstream") {
		upstreams[d.firstArg()] = directivesNamed(d.body, "server")
	}
	eachDirective(s.all, func(d *directive) {
		for _, arg := range d.args {
			if found := unixSocket().FindStringSubmatch(arg); found != nil && !slices.Contains(list, found[1]) {
				list = append(list, found[1])
			}
			if _, rest, is := strings.Cut(arg, "fcgi://"); is {
				addr, _, _ := strings.Cut(rest, "/")
				add(addr)
			}
		}
		if d.name == "fastcgi_pass" {
			add(d.firstArg())
			for _, server := range upstreams[d.firstArg()] {
				add(server.firstArg())
			}
		}
	})
	return list
}

// PasswordFiles returns the files of passwords that the configuration names.
func (s *Served) PasswordFiles() (files []string) {
	eachDirective(s.all, func(d *directive) {
		if (d.name == "authuserfile" || d.name == "auth_basic_user_file") && d.firstArg() != "" {
			files = append(files, s.config.absolute(d.firstArg()))
		}
	})
	return distinct(files, strings.Clone)
}

// eachDirective calls do for all directives, also those in sections and blocks.
func eachDirective(list []directive, do func(*directive)) {
	for i := range list {
		do(&list[i])
		eachDirective(list[i].body, do)
	}
}

// Sets reports whether a directive, with its arguments, matches a regular expression.
func (s *Served) Sets(pattern string) (found bool) {
	re := regexp.MustCompile(pattern)
	eachDirective(s.all, func(d *directive) {
		found = found || re.MatchString(strings.Join(append([]string{d.name}, d.args...), " "))
	})
	return found
}

// Index returns up to 8 names of files that may be the start page of a directory of a website: the usual
// ones, and those of its index or DirectoryIndex directives. Their order has no meaning.
func (s *Served) Index(f *Website) []string {
	const most = 8
	names := []string{"index.php", "index.html", "index.htm"}
	add := func(d *directive) {
		if (d.name == "index" || d.name == "directoryindex") && isIndex(d.args) {
			names = append(names, d.args...)
		}
	}
	for _, b := range f.blocks {
		eachDirective(b.body, add)
	}
	eachDirective(s.top, add)
	names = distinct(names, strings.Clone)
	return names[:min(most, len(names))]
}

// Others returns the configuration files that contain only virtual hosts of websites other than the chosen
// ones.
func (s *Served) Others(chosen []*Website) (files []string) {
	used := map[string]bool{}
	for _, f := range chosen {
		for _, file := range f.Files {
			used[file] = true
		}
	}
	for i := range s.Websites {
		for _, file := range s.Websites[i].Files {
			if !used[file] && len(s.extra[file]) == 0 {
				files, used[file] = append(files, file), true
			}
		}
	}
	return files
}

// Examples returns URL paths with which to test the rules of a website: at least one for each location,
// Files, RewriteRule and the like, whether or not such a file exists. settings has the texts of .htaccess in
// its document root, by relative path.
func (s *Served) Examples(f *Website, settings map[string]string) (paths []string) {
	x := &examples{root: f.Root}
	x.add("/", s.top)
	for _, b := range f.blocks {
		x.add("/", b.body)
	}
	for name, text := range settings {
		if path.Base(name) != ".htaccess" {
			continue
		}
		if list, err := parseApache(text); err == nil {
			x.add(path.Join("/", path.Dir(name)), list)
		}
	}
	return lists.Unique(x.paths)
}

type examples struct {
	root  string // document root
	paths []string
}

// add adds to x.paths an example of a URL path for each directive in list that applies to certain paths,
// also within sections. dir is the URL path of the directory in which the directives apply.
func (x *examples) add(dir string, list []directive) {
	addLiteral := func(name string) {
		x.paths = append(x.paths, path.Join(dir, strings.NewReplacer("*", "x", "?", "x").Replace(name)))
	}
	addMatching := func(text string) {
		for _, example := range examplesMatching(text) {
			addLiteral(example)
		}
	}
	for _, d := range list {
		lastArg, innerDir := d.lastArg(), dir
		switch {
		case d.name == "location" || d.name == "files":
			if d.firstArg() == "~" || d.firstArg() == "~*" {
				addMatching(lastArg)
			} else if lastArg != "/" {
				addLiteral(lastArg)
			}
		case slices.Contains([]string{"locationmatch", "filesmatch"}, d.name):
			addMatching(lastArg)
		case d.name == "directory" && len(d.args) == 1:
			rel, err := filepath.Rel(x.root, d.args[0])
			if err != nil || strings.HasPrefix(rel, "..") {
				break
			}
			if innerDir = path.Join("/", rel); rel != "." {
				addLiteral(rel)
			}
		case d.name == "directory" || d.name == "directorymatch":
			for _, example := range examplesMatching(lastArg) {
				addLiteral(strings.TrimPrefix(example, x.root))
			}
		case d.name == "rewriterule" || d.name == "rewrite":
			addMatching(d.firstArg())
		case d.name == "redirectmatch" && len(d.args) > 1:
			addMatching(d.args[len(d.args)-2])
			addMatching(lastArg) // with status 403 and the like, there is no target
		case slices.Contains([]string{"redirect", "redirectpermanent", "redirecttemp"}, d.name):
			// The path comes after the status, and before the target. It begins at the root, also in .htaccess.
			if i := slices.IndexFunc(d.args, func(arg string) bool { return strings.HasPrefix(arg, "/") }); i >= 0 {
				x.paths = append(x.paths, path.Clean(d.args[i]))
			}
		case d.name == "rewritecond" && len(d.args) > 1 && strings.Contains(d.firstArg(), "REQUEST_URI"):
			addMatching(strings.TrimPrefix(d.args[1], "!"))
		case d.name == "if" && (strings.Contains(d.firstArg(), "uri") || strings.Contains(d.firstArg(), "request")): // of nginx
			addMatching(strings.TrimSuffix(lastArg, ")"))
		case d.name == "map" && (strings.Contains(d.firstArg(), "uri") || strings.Contains(d.firstArg(), "request")):
			for _, entry := range d.body {
				if text, is := strings.CutPrefix(entry.name, "~"); is {
					addMatching(strings.TrimPrefix(text, "*"))
				} else if strings.HasPrefix(entry.name, "/") {
					addLiteral(entry.name)
				}
			}
			continue
		}
		x.add(innerDir, d.body)
	}
}

// examplesMatching returns a few texts that match a regular expression, none if it is not one of Go's.
func examplesMatching(pattern string) (list []string) {
	re, err := syntax.Parse(lookaround().ReplaceAllString(pattern, ""), syntax.Perl)
	if err != nil {
		return nil
	}
	return sample(re)
}

const maxTexts = 12

// sample returns up to about maxTexts texts that match a parsed regular expression. Within that limit, each
// alternative appears in one of them. A repetition is taken once.
func sample(re *syntax.Regexp) []string {
	switch re.Op {
	case syntax.OpLiteral:
		return []string{string(re.Rune)}
	case syntax.OpCharClass:
		for _, r := range "x1/_. " { // the most usual first
			for i := 0; i < len(re.Rune); i += 2 {
				if re.Rune[i] <= r && r <= re.Rune[i+1] {
					return []string{string(r)}
				}
			}
		}
		if len(re.Rune) > 0 {
			return []string{string(re.Rune[0])}
		}
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return []string{"x"}
	case syntax.OpCapture, syntax.OpStar, syntax.OpPlus, syntax.OpRepeat:
		return sample(re.Sub[0])
	case syntax.OpQuest:
		return append(sample(re.Sub[0]), "")
	case syntax.OpAlternate:
		var list []string
		for _, sub := range re.Sub {
			list = append(list, sample(sub)...)
		}
		return list[:min(maxTexts, len(list))]
	case syntax.OpConcat:
		list := []string{""}
		for _, sub := range re.Sub {
			var longer []string
			for _, suffix := range sample(sub) {
				for _, prefix := range list {
					longer = append(longer, prefix+suffix)
				}
			}
			list = longer[:min(maxTexts, len(longer))]
		}
		return list
	}
	return []string{""}
}
