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
)

// unixSocket matches the path of a socket, in the forms of both servers.
var unixSocket = input.Pattern(`unix:(/[^|:;"'\s]+)`)

// Sockets returns where the configuration passes programs to PHP-FPM: paths of sockets, and HOST:PORT.
func (s *Served) Sockets() (list []string) {
	add := func(addr string) {
		addr = strings.Replace(addr, "localhost:", "127.0.0.1:", 1)
		if host, _, err := net.SplitHostPort(addr); err == nil && net.ParseIP(host) != nil && !slices.Contains(list, addr) {
			list = append(list, addr)
		}
	}
	upstreams := map[string][]directive{}
	for _, d := range s.top {
		if d.name == "upstream" {
			upstreams[d.firstArg()] = directivesNamed(d.body, "server")
		}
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

// Index returns the names of files that may stand for a directory of a website, in no order that counts.
func (s *Served) Index(f *Found) []string {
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

// Others returns the files that have virtual hosts of other websites than the chosen ones, and nothing else.
func (s *Served) Others(chosen []*Found) (files []string) {
	used := map[string]bool{}
	for _, f := range chosen {
		for _, file := range f.Files {
			used[file] = true
		}
	}
	for i := range s.Found {
		for _, file := range s.Found[i].Files {
			if !used[file] && len(s.extra[file]) == 0 && !slices.Contains(files, file) {
				files = append(files, file)
			}
		}
	}
	return files
}

// Examples returns paths of URLs for which a website has rules: at least one for each location, Files or RewriteRule,
// for example, also if the site has no such file. settings has the texts of .htaccess in its document root, by name.
func (s *Served) Examples(f *Found, settings map[string]string) (paths []string) {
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
	slices.Sort(x.paths)
	return slices.Compact(x.paths)
}

type examples struct {
	root  string // document root
	paths []string
}

// add adds the examples of directives that apply in a directory of the website.
func (x *examples) add(in string, list []directive) {
	literal := func(name string) {
		x.paths = append(x.paths, path.Join(in, strings.NewReplacer("*", "x", "?", "x").Replace(name)))
	}
	pattern := func(text string) {
		for _, example := range examplesMatching(text) {
			literal(example)
		}
	}
	for _, d := range list {
		last := ""
		if len(d.args) > 0 {
			last = d.args[len(d.args)-1]
		}
		inner := in
		switch {
		case last == "" && d.name == "":
		case d.name == "location" || d.name == "files":
			if d.firstArg() == "~" || d.firstArg() == "~*" {
				pattern(last)
			} else if last != "/" {
				literal(last)
			}
		case slices.Contains([]string{"locationmatch", "filesmatch"}, d.name):
			pattern(last)
		case d.name == "directory" && len(d.args) == 1:
			rel, err := filepath.Rel(x.root, d.args[0])
			if err != nil || strings.HasPrefix(rel, "..") {
				break
			}
			if inner = path.Join("/", rel); rel != "." {
				literal(rel)
			}
		case d.name == "directory" || d.name == "directorymatch":
			for _, example := range examplesMatching(last) {
				literal(strings.TrimPrefix(example, x.root))
			}
		case d.name == "rewriterule" || d.name == "rewrite":
			pattern(d.firstArg())
		case d.name == "redirectmatch" && len(d.args) > 1:
			pattern(d.args[len(d.args)-2])
			pattern(last) // with status 403 and the like, there is no target
		case slices.Contains([]string{"redirect", "redirectpermanent", "redirecttemp"}, d.name):
			// The path comes after the status, and before the target. It begins at the root, also in .htaccess.
			if i := slices.IndexFunc(d.args, func(arg string) bool { return strings.HasPrefix(arg, "/") }); i >= 0 {
				x.paths = append(x.paths, path.Clean(d.args[i]))
			}
		case d.name == "rewritecond" && len(d.args) > 1 && strings.Contains(d.firstArg(), "REQUEST_URI"):
			pattern(strings.TrimPrefix(d.args[1], "!"))
		case d.name == "if" && (strings.Contains(d.firstArg(), "uri") || strings.Contains(d.firstArg(), "request")): // of nginx
			pattern(strings.TrimSuffix(last, ")"))
		case d.name == "map" && (strings.Contains(d.firstArg(), "uri") || strings.Contains(d.firstArg(), "request")):
			for _, one := range d.body {
				if text, is := strings.CutPrefix(one.name, "~"); is {
					pattern(strings.TrimPrefix(text, "*"))
				} else if strings.HasPrefix(one.name, "/") {
					literal(one.name)
				}
			}
			continue
		}
		x.add(inner, d.body)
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

// sample returns texts that match. Each alternative is in one of them, up to a limit.
func sample(re *syntax.Regexp) []string {
	const most = 12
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
		return list[:min(most, len(list))]
	case syntax.OpConcat:
		list := []string{""}
		for _, sub := range re.Sub {
			var longer []string
			for _, end := range sample(sub) {
				for _, begin := range list {
					longer = append(longer, begin+end)
				}
			}
			list = longer[:min(most, len(longer))]
		}
		return list
	}
	return []string{""}
}
