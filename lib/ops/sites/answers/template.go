package answers

import (
	"os"
	"path"
	"regexp"
	"strings"

	"iwx/lib/local"
	"iwx/lib/ops/sites/render"
	"iwx/lib/site"
	"iwx/lib/site/vhost"
	"iwx/lib/site/webconf"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// templateRules describes what a virtual host has beyond the built-in template. It only suggests URLs to request.
type templateRules struct {
	isCustom  bool
	restricts bool             // it has an access rule, or includes a file that may have one
	paths     []string         // the URL paths that its sections name
	patterns  []*regexp.Regexp // of the URL paths that its other sections match
}

var (
	// accessRule matches a line that may keep visitors out.
	accessRule = input.Pattern(`(?i)\b(Auth(Type|UserFile)|auth_(basic|request)|deny|include|internal)\b|` +
		`\bRequire\s+(all\s+denied|[^a\s])|\b(return|Redirect\w*)\s+40[134]|\[(\w+,)*F[,\]]`)

	// section matches the beginning of a section, with its kind, the sign of a regular expression, and its argument.
	section = input.Pattern(`(?i)^<?(Location|Directory|Files)(Match\s|\s+~\*?)?\s*(?:=|\^~)?\s*["']?(.+?)["']?\s*(?:>$|\{(?:\s|$))`)
)

// rulesOfTemplate compares a site's virtual host with the one that the built-in template would give it.
func rulesOfTemplate(server *local.Server, spec *site.Spec) templateRules {
	fields := vhost.FieldsOf(server.Root, &spec.Site)
	fields.CDN = server.Config.LB.CDN != ""
	builtin, _ := render.WebServer(server).RenderBuiltin(fields) // Without it, every line counts.
	return extraRules(spec.VHost, builtin, fields.Root)
}

// extraRules describes the lines of a virtual host that builtin lacks. docroot is the path that both have for that.
func extraRules(text, builtin, docroot string) (rules templateRules) {
	usual := map[string]int{}
	for line := range strings.Lines(builtin) {
		usual[strings.TrimSpace(line)]++
	}
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		usual[line]--
		if usual[line] >= 0 || line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		rules.isCustom = true
		rules.restricts = rules.restricts || accessRule().MatchString(line)
		if found := section().FindStringSubmatch(line); found != nil {
			rules.addSection(strings.ToLower(found[1]), found[2] != "", found[3], docroot)
		}
	}
	return rules
}

// addSection adds the URLs that a section of a virtual host applies to.
func (r *templateRules) addSection(kind string, isPattern bool, argument, docroot string) {
	if kind == "directory" {
		below, isInside := strings.CutPrefix(strings.TrimPrefix(argument, "^"), docroot)
		if !isInside && !isPattern {
			return
		}
		argument = strings.TrimSuffix(below, "/") + "/"
	}
	switch {
	case kind == "files" && isPattern:
		argument = strings.Replace(argument, "^", "/", 1)
	case kind == "files":
		argument = "/" + strings.ReplaceAll(regexp.QuoteMeta(argument), `\*`, "[^/]*") + "$"
	case !isPattern && !strings.HasPrefix(argument, "/"):
		return
	case !isPattern:
		r.paths = lists.AppendNew(r.paths, argument)
		argument = "^" + regexp.QuoteMeta(argument)
	default:
		r.addPrefix(argument)
	}
	if re := webconf.Compile(argument); re != nil && len(argument) <= maxPattern {
		r.patterns = append(r.patterns, re)
	}
}

// addPrefix adds the path with which all matches of a pattern begin, since an application may answer there.
func (r *templateRules) addPrefix(pattern string) {
	re := webconf.Compile(strings.TrimPrefix(pattern, "^"))
	if re == nil {
		return
	}
	if prefix, _ := re.LiteralPrefix(); len(prefix) > 2 && strings.HasPrefix(prefix, "/") {
		r.paths = lists.AppendNew(r.paths, prefix)
	}
}

// addNamed adds the URLs that the virtual host of before names.
func (s *search) addNamed(root string, before *site.Site) {
	paths := s.template.paths
	if s.template.restricts {
		paths = lists.AppendNew(paths, "/")
	}
	for _, urlPath := range paths {
		file := fileAt(root, before, urlPath)
		info, err := os.Stat(file)
		switch {
		case err != nil || !s.served:
			page := &target{kind: guardedPage, oldPath: urlPath, newPath: urlPath, named: true, speculative: true}
			s.guesses = append(s.guesses, page)
		case info.IsDir() && urlPath != "/":
			s.add(&s.guesses, target{kind: guardedPage, named: true, speculative: true}, file, "/")
		case info.IsDir():
			s.guesses = append(s.guesses, &target{kind: guardedPage, oldPath: "/", newPath: "/", speculative: true})
		}
	}
}

// addMatched adds the files that the sections of the virtual host match. Its other lines may protect any directory, so
// the topmost ones are added too.
func (s *search) addMatched(docroot string, candidates, scripts []string) {
	if !s.template.isCustom {
		return
	}
	known := len(s.files)
	for _, re := range s.template.patterns[:min(len(s.template.patterns), maxRules)] {
		s.addSamples(guardedFile, docroot, candidates, re)
		if matching := lists.Filter(scripts, re.MatchString); len(matching) == 1 {
			s.addGuess(path.Join(docroot, matching[0]), "")
		}
	}
	for _, t := range s.files[known:] {
		t.speculative = true
	}
	for _, names := range [][]string{scripts, candidates} {
		for _, name := range names {
			top, _, isBelow := strings.Cut(name[1:], "/")
			if isBelow {
				s.addGuess(path.Join(docroot, top), "/")
			} else if script().MatchString(name) && entrance().MatchString(name) {
				s.addGuess(path.Join(docroot, name), "")
			}
		}
	}
}

func (s *search) addGuess(file, suffix string) {
	if s.wasInReach(file) {
		s.add(&s.guesses, target{kind: guardedPage, speculative: true}, file, suffix)
	}
}
