// Package webconf reads the configuration of apache2, httpd or nginx, and returns its virtual hosts and their
// settings.
//
// It reads the files itself. The servers' own listings (apache2ctl -S, nginx -T) have names and files, or the
// text, but no settings, and there are none for a broken configuration. Reading also starts no program. The
// package understands words, quotes, comments, includes, apache's variables and macros, and sections that
// depend on a module. It does not know the environment of apache (envvars), nor conditions that only the
// running server can evaluate. So package vhost always has the server test a new configuration.
package webconf

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// directive is a directive of a configuration, or a section or block with its content.
type directive struct {
	name        string // of apache in lower case
	text        string // as written, shortened for messages
	args        []string
	body        []directive // of a section or block
	lines       []string    // of a macro of apache
	file        string      // "" for a text of iwx
	line        int
	conditional bool // it depends on a module or version that the server may not have
	afterSites  bool // it comes after the virtual hosts of sites
}

// firstArg returns the first argument, or "".
func (d *directive) firstArg() string {
	if len(d.args) == 0 {
		return ""
	}
	return d.args[0]
}

// lastArg returns the last argument, or "".
func (d *directive) lastArg() string {
	if len(d.args) == 0 {
		return ""
	}
	return d.args[len(d.args)-1]
}

// Limits, so that a circle of includes ends. Servers have similar ones: AP_MAX_INCLUDE_DEPTH of apache is 20.
const (
	maxNested = 20
	maxFiles  = 10000
	maxBytes  = 16 << 20 // of one file
)

// config is the state of reading a configuration.
type config struct {
	base    string                                       // directory of relative names
	parse   func(text string) ([]directive, error)       // parses a file; its errors are *syntaxError
	expand  func(c *config, d *directive) (unwraps bool) // expands variables; unwraps: the content replaces the section
	defined map[string]string                            // variables of apache
	modules map[string]bool                              // modules of apache, by both names: ssl_module, mod_ssl.c
	files   int                                          // number of files read
	paths   []string                                     // of these
	globs   []string                                     // patterns of includes, absolute
	listed  map[string]bool                              // files that a pattern has included
	macros  map[string]directive                         // of apache, by names in lower case; nil for nginx
	ours    func(file string) bool                       // files to ignore
	site    string                                       // file of a new site, "" for none
	passed  bool                                         // the place of that file has been read

	fileLimit int
	included  map[string][]directive // by pattern; nil unless includes are reused, see includeOnce
}

// syntaxError is an error in a line.
type syntaxError struct {
	line int
	what string
}

// Error implements error.
func (e *syntaxError) Error() string { return e.what }

// newConfig returns an empty configuration in the web server's syntax.
func newConfig(from Source) *config {
	c := &config{
		base: from.Base, defined: map[string]string{}, modules: map[string]bool{}, listed: map[string]bool{},
		ours: from.Ours, site: from.Site, fileLimit: maxFiles,
	}
	if from.Syntax == "nginx" {
		c.parse, c.expand = parseNginx, func(*config, *directive) bool { return false }
	} else {
		c.parse, c.expand, c.macros = parseApache, expandApache, map[string]directive{}
	}
	return c
}

// read parses a configuration file, and returns its directives, with includes and macros resolved. depth is
// the number of includes that led to it.
func (c *config) read(path string, depth int) ([]directive, error) {
	c.files++
	if c.files > c.fileLimit || depth > maxNested {
		return nil, fault.New(fault.Failed, "%s: too many includes, or they are nested too deeply", path)
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	c.paths = append(c.paths, path)
	text, err := io.ReadAll(io.LimitReader(f, maxBytes+1))
	if err == nil && len(text) > maxBytes {
		err = fault.New(fault.Failed, "%s is too large for a configuration file", path)
	}
	if err != nil {
		return nil, err
	}
	list, err := c.parse(string(text))
	if bad := (*syntaxError)(nil); errors.As(err, &bad) {
		return nil, fault.New(fault.Failed, "%s:%d: %w", path, bad.line, err)
	}
	return c.resolve(list, path, depth)
}

// resolve returns the directives of the file at path with includes and uses of macros replaced by their
// content, also within sections. Conditional sections such as <IfModule> are replaced by their body. Each
// directive gets its file, and whether it comes after the virtual hosts of sites.
func (c *config) resolve(list []directive, path string, depth int) (resolved []directive, err error) {
	for _, d := range list {
		d.file, d.afterSites = path, c.passed
		isCondition := c.expand(c, &d)
		replacement := []directive{d}
		switch {
		case d.name == "include" && c.included != nil:
			replacement, err = c.includeOnce(d, depth)
		case d.name == "include" || d.name == "includeoptional":
			replacement, err = c.include(d, depth)
		case d.name == "use" && c.macros != nil:
			replacement, err = c.expandMacro(d, depth+1)
		case isCondition:
			if replacement, err = c.resolve(d.body, path, depth); d.conditional {
				eachDirective(replacement, func(inner *directive) { inner.conditional = true })
			}
		default:
			replacement[0].body, err = c.resolve(d.body, path, depth)
		}
		if err != nil {
			return nil, err
		}
		resolved = append(resolved, replacement...)
	}
	return resolved, nil
}

// include returns the directives of the files that an include directive names. It ignores missing files,
// which the server's own test reports. It sets c.passed when it reaches the place at which the server would
// read a new site.
func (c *config) include(d directive, depth int) (included []directive, err error) {
	for _, arg := range d.args {
		pattern := c.absolute(arg)
		if info, err := os.Stat(pattern); err == nil && info.IsDir() { // apache includes all files in it
			pattern = filepath.Join(pattern, "*")
		}
		for _, path := range c.matches(pattern) {
			if path == c.site {
				c.passed = true
				continue
			}
			list, err := c.read(path, depth+1)
			if errors.Is(err, fs.ErrNotExist) {
				continue // or a broken link
			}
			if err != nil {
				return nil, err
			}
			included = append(included, list...)
		}
	}
	return included, nil
}

// matches returns the files that the pattern of an include matches, in the order in which the server reads
// them, without those of iwx. If the pattern matches c.site, the file of a new site, that is inserted at its
// place. Patterns and files are recorded in c.globs and c.listed.
func (c *config) matches(pattern string) (list []string) {
	if !strings.ContainsAny(pattern, "*?[") {
		return []string{pattern}
	}
	c.globs = append(c.globs, pattern)
	for _, path := range c.glob(pattern) {
		if !mayMatchHidden(pattern, path) {
			continue
		}
		if info, err := os.Stat(path); err != nil || info.IsDir() {
			continue
		}
		list = append(list, path)
		c.listed[path] = true
	}
	if fits, err := filepath.Match(pattern, c.site); fits && err == nil {
		n, _ := slices.BinarySearch(list, c.site)
		list = slices.Insert(list, n, c.site)
	}
	return list
}

// glob is filepath.Glob without the files of iwx. It drops those first: they are thousands.
func (c *config) glob(pattern string) (paths []string) {
	dir := filepath.Dir(pattern)
	if strings.ContainsAny(dir, `*?[\`) {
		paths, _ = filepath.Glob(pattern)
		return slices.DeleteFunc(paths, c.ours)
	}
	names, _ := site.FileNames(dir) // as Glob, which ignores errors
	dir = strings.TrimSuffix(dir, "/") + "/"
	for _, name := range names {
		if c.ours(dir + name) {
			continue
		}
		if fits, _ := filepath.Match(filepath.Base(pattern), name); fits {
			paths = append(paths, dir+name)
		}
	}
	slices.Sort(paths)
	return paths
}

// mayMatchHidden reports whether a pattern may match a hidden file, as in glob(3).
func mayMatchHidden(pattern, path string) bool {
	return filepath.Base(path)[0] != '.' || filepath.Base(pattern)[0] == '.'
}

// absolute returns the absolute path for a file name in the configuration.
func (c *config) absolute(name string) string {
	if name == "" || filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(c.base, name)
}

// shortText returns a directive for messages, shortened.
func shortText(name string, args []string) string {
	const most = 40
	return fault.Shorten(strings.Join(append([]string{name}, args...), " "), most)
}
