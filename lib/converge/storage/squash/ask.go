package squash

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/sys/command"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// openedFile is a file that a web server opens as root.
type openedFile struct {
	path      string // absolute
	directive string
	isLog     bool     // it is written, and created if need be
	isDir     bool     // it only has to be found
	isRoot    bool     // it is a document root, which only the workers open
	sources   []string // the file with the directive; for a macro, the files that define and use it
}

// ask returns the files that a web server opens as root. Apache also reads the extra configuration files if it can.
// A server that is not installed or cannot read its configuration names none; a push's check is there to report that.
func (m Manager) ask(ctx context.Context, web host.WebServer, extra []string) []openedFile {
	if web.Syntax == "nginx" {
		dump, _ := command.Run(ctx, web.Name, "-T", "-c", m.at(web.Config))
		return readNginx(string(dump), m.at(web.Base))
	}
	program := web.Name
	if m.Root == "" {
		program = cmp.Or(web.Control, web.Name)
	}
	// With DUMP_CONFIG, mod_info prints the directives that are in effect, with variables and macros expanded.
	load := "LoadModule info_module " + filepath.Join(web.Modules, "mod_info.so")
	args := []string{"-t", "-D", "DUMP_CONFIG", "-d", m.at(web.Base), "-f", m.at(web.Config), "-C", load}
	for _, file := range extra {
		args = append(args, "-c", "Include "+strconv.Quote(file))
	}
	dump, _ := command.Run(ctx, program, args...)
	files := readApache(string(dump), m.at(web.Base))
	if files == nil && extra != nil {
		return m.ask(ctx, web, nil)
	}
	return files
}

// word matches an argument of a directive, with its quotes.
var word = input.Pattern(`"[^"]*"|'[^']*'|\S+`)

// words returns a directive and its arguments, without their quotes.
func words(line string) []string {
	list := word().FindAllString(line, -1)
	for i := range list {
		list[i] = strings.Trim(list[i], `"'`)
	}
	return list
}

// macroSource matches the files in the description of a macro's place.
var macroSource = input.Pattern(`of "(/[^"]*)"`)

// readApache returns the files in the output of DUMP_CONFIG. base is the directory of relative names.
func readApache(dump, base string) (files []openedFile) {
	logs := []string{"customlog", "errorlog", "transferlog", "globallog", "forensiclog"}
	keys := []string{"sslcertificatefile", "sslcertificatekeyfile", "sslcertificatechainfile", "sslcacertificatefile"}
	var sources []string
	for line := range strings.Lines(dump) {
		if place, found := strings.CutPrefix(strings.TrimSpace(line), "# In file: "); found {
			sources = apacheSources(place)
			files = append(files, included(sources, base)...)
			continue
		}
		args := words(line)
		if len(args) < 2 || sources == nil {
			continue
		}
		if strings.EqualFold(args[0], "DocumentRoot") {
			files = append(files, openedFile{path: absolute(args[1], base), directive: args[0], isRoot: true, sources: sources})
		}
		isLog := slices.Contains(logs, strings.ToLower(args[0]))
		if !isLog && !slices.Contains(keys, strings.ToLower(args[0])) {
			continue
		}
		for _, path := range apachePaths(args[1], base) {
			files = append(files, openedFile{path: path, directive: args[0], isLog: isLog, sources: sources})
		}
	}
	return files
}

// included returns configuration files as files that root opens. Neither web server says which file has included them,
// so they count for a push of the whole configuration in base.
func included(names []string, base string) (files []openedFile) {
	for _, name := range names {
		files = append(files, openedFile{path: name, directive: "include", sources: []string{base}})
	}
	return files
}

// apacheSources returns the configuration files in Apache's description of a place.
func apacheSources(place string) (sources []string) {
	if !strings.HasPrefix(place, "macro ") {
		return []string{place}
	}
	for _, match := range macroSource().FindAllStringSubmatch(place, -1) {
		sources = append(sources, match[1])
	}
	return sources
}

// apachePaths returns the file that an argument names. The program of a piped log, such as rotatelogs(8), runs as root
// too, so the paths among its arguments count.
func apachePaths(arg, base string) []string {
	pipe, isPiped := strings.CutPrefix(arg, "|")
	if !isPiped {
		return []string{absolute(arg, base)}
	}
	argv := words(strings.TrimLeft(pipe, "|$"))
	if len(argv) == 0 {
		return nil
	}
	return slices.DeleteFunc(argv[1:], func(name string) bool { return !filepath.IsAbs(name) })
}

// readNginx returns the files in the output of nginx -T. base is the directory of relative names.
func readNginx(dump, base string) (files []openedFile) {
	keys := []string{"ssl_certificate", "ssl_certificate_key", "ssl_trusted_certificate", "ssl_client_certificate", "ssl_dhparam"}
	var sources []string
	for line := range strings.Lines(dump) {
		if name, found := strings.CutPrefix(line, "# configuration file "); found {
			sources = []string{strings.TrimSuffix(name, ":\n")}
			files = append(files, included(sources, base)...)
			continue
		}
		line, _, _ = strings.Cut(line, "#")
		for statement := range strings.FieldsFuncSeq(line, func(r rune) bool { return strings.ContainsRune(";{}", r) }) {
			args := words(statement)
			// A name with a variable is opened by the workers, which are not root.
			if len(args) < 2 || sources == nil || strings.Contains(args[1], "$") {
				continue
			}
			isLog := args[0] == "access_log" || args[0] == "error_log"
			isRoot := args[0] == "root" && filepath.IsAbs(args[1])
			if isLog || isRoot || slices.Contains(keys, args[0]) {
				path := absolute(args[1], base)
				files = append(files, openedFile{path: path, directive: args[0], isLog: isLog, isRoot: isRoot, sources: sources})
			}
		}
	}
	return files
}

func absolute(name, base string) string {
	if filepath.IsAbs(name) {
		return filepath.Clean(name)
	}
	return filepath.Join(base, name)
}
