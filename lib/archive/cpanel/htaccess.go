package cpanel

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/site"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// disabled begins a line that would not work here.
const disabled = "# disabled by iwx-site import: "

// adaptFiles adapts the .htaccess and .user.ini files in the whole home, since links can lead anywhere in it.
func (t *translator) adaptFiles() {
	changed := map[string]bool{} // a directory can list a replaced file again
	includes, first := false, len(t.account.Skipped)
	t.fail(archive.Walk(t.root, home, func(in *os.Root, dir string, e fs.DirEntry) error {
		adapt := t.adaptHtaccess
		switch name := e.Name(); {
		case dir == home && name == "mail" && e.IsDir():
			return fs.SkipDir
		case e.IsDir():
			return t.ctx.Err()
		case name == ".user.ini":
			adapt = t.adaptUserINI
		case name == "wp-config.php" || name == "configuration.php" || name == ".env":
			adapt = t.noteDatabaseHost
		case archive.IsOwnScript(strings.TrimPrefix(dir+"/"+name, home+"/")):
			t.noteLocalPort(in, dir+"/"+name)
			return nil
		case name == "php.ini" && t.siteAt(dir) != nil && !t.exists(dir+"/.user.ini"):
			t.skip("%.300q is not read here; move its settings to .user.ini", shown(dir+"/php.ini"))
			return nil
		case !includes && includesPage().MatchString(name):
			includes = true
			t.skip(`.shtml pages need "Options +IncludesNoExec" and "AddOutputFilter INCLUDES .shtml" in .htaccess`)
			return nil
		case name != ".htaccess":
			return nil
		}
		name := path.Join(dir, e.Name())
		info, err := t.root.Stat(name) // of a link's target
		if err != nil || !info.Mode().IsRegular() || changed[name] {
			return nil
		}
		if info.Size() > maxFile {
			t.refuse("entry %.300q is larger than %d KiB", name, maxFile>>10)
			return t.err
		}
		data, err := t.root.ReadFile(name)
		if e.Name() == ".htaccess" {
			t.noteRulesAbove(name, string(data))
		}
		if text := adapt(name, string(data)); err == nil && text != string(data) {
			changed[name] = true
			t.write(name, []byte(text), info.Mode().Perm())
		}
		t.fail(err)
		return t.err
	}))

	// The walk has no order. Each note begins with its file.
	file := func(note string) string { name, _, _ := strings.Cut(note, `": `); return name }
	slices.SortStableFunc(t.account.Skipped[first:], func(a, b string) int { return strings.Compare(file(a), file(b)) })
}

// includesPage matches pages with server-side includes, except cPanel's error pages, such as 404.shtml.
var includesPage = input.Pattern(`^\d*\D.*\.shtml$`)

// shown returns the path of a file in the home as its owner knows it.
func shown(name string) string { return "~" + strings.TrimPrefix(name, home) }

// siteAt returns the first site whose document root is dir, or nil.
func (t *translator) siteAt(dir string) *archive.Site {
	docroot := site.HomeName + strings.TrimPrefix(dir, home)
	return lists.Find(t.account.Sites, func(s archive.Site) bool { return s.Docroot == docroot })
}

var serverPath = input.Pattern(`(?m)^[ \t]*[\w.]+[ \t]*=[ \t"']*/(var/cpanel|opt/cpanel|opt/alt)/`)

// adaptUserINI disables settings with paths of the old server. cPanel's editor sets session.save_path to one.
func (t *translator) adaptUserINI(_, text string) string {
	return serverPath().ReplaceAllString(text, ";"+disabled[1:]+"$0")
}

var databaseHost = input.Pattern(`(?m)^[^#/\n]*(?:DB_HOST|DB_SOCKET|DATABASE_URL|public \$host\b).*?(\b\d+(?:\.\d+){3}|/[\w/]+\.sock)`)

// noteDatabaseHost reports an application that connects to the old server's database by an address or the path of a
// socket. Only localhost leads to the imported one.
func (t *translator) noteDatabaseHost(name, text string) string {
	for _, m := range databaseHost().FindAllStringSubmatch(text, -1) {
		if host := m[1]; host == "127.0.0.1" || host[0] == '/' || t.old.has(host) {
			t.skip(wrongHost, shown(name), host)
			break
		}
	}
	return text
}

var (
	logicalLine = input.Pattern(`(?:[^\n]*\\\r?\n)*[^\n]*\n?`)
	liteSpeed   = input.Pattern(`^<ifmodule (mod_)?(lsapi|litespeed)`)
	phpHandler  = input.Pattern(`(?i)php|^(proxy:|fcgid-script$)`)

	// Directives of LiteSpeed and of modules that the site's Apache lacks. Each would cause status 500.
	otherModule = input.Pattern(`^(cache(lookup|enable|disable|keymodify)|secfilter|secrule|modpagespeed|mod_gzip_|php_admin_|ssloptions)`)

	// The site's Apache runs .php, and refuses to send these others.
	protected = input.Pattern(`(?i)^(php[^.]*|phtml|phar|pht|inc)$`)
)

// denyOthers stands in for a SetHandler. Only .php files run here, so the source of all others would be sent.
const denyOthers = `<If "-f %{REQUEST_FILENAME} && %{REQUEST_FILENAME} !~ /\.php$/">
Require all denied
</If>
`

// adaptHtaccess disables the directives that need the old server's PHP or modules. Files that those directives ran as
// PHP are denied instead.
func (t *translator) adaptHtaccess(name, text string) string {
	var out strings.Builder
	var sections, extensions []string
	noted := map[string]bool{}
	note := func(format string, args ...any) {
		if !noted[format] {
			t.skip("%.300q: "+format, append([]any{shown(name)}, args...)...)
		}
		noted[format] = true
	}
	unquote := strings.NewReplacer("\\\r\n", "", "\\\n", "", `"`, "", "'", "", "\ufeff", "")
	text = strings.TrimPrefix(text, "\ufeff") // Apache takes it for part of a directive
	for _, line := range logicalLine().FindAllString(text, -1) {
		words := append(strings.Fields(unquote.Replace(line)), "", "")
		guarded := slices.ContainsFunc(sections, func(s string) bool { return strings.HasPrefix(s, "<ifmodule") && !strings.Contains(s, "mime") })
		disable, instead := false, ""
		switch directive := strings.ToLower(words[0]); {
		case strings.HasPrefix(directive, "</"):
			sections = sections[:max(0, len(sections)-1)]
		case strings.HasPrefix(directive, "<") && len(sections) < 100:
			sections = append(sections, strings.ToLower(strings.Join(words, " ")))
		case (directive == "addhandler" || directive == "addtype") && phpHandler().MatchString(words[1]):
			disable = true
			for _, word := range words[2:] {
				if ext := strings.ToLower(strings.TrimPrefix(word, ".")); ext != "" && !protected().MatchString(ext) {
					extensions = append(extensions, ext)
				}
			}
		case (directive == "sethandler" || directive == "forcetype") && phpHandler().MatchString(words[1]):
			disable, instead = true, denyOthers
			if within := strings.Join(sections, " "); !strings.Contains(within, "php") || strings.Contains(strings.ReplaceAll(within, "phtml", ""), "htm") {
				note("only .php files run as PHP here, so the other files that %s applied to are denied", words[0])
			}
		case directive == "action" && phpHandler().MatchString(words[1]):
			disable = true
		case (directive == "php_value" || directive == "php_flag") && (!guarded || slices.ContainsFunc(sections, liteSpeed().MatchString)):
			disable = true
			everywhere := !slices.ContainsFunc(sections, func(s string) bool { return !strings.HasPrefix(s, "<ifmodule") })
			if everywhere && t.moveSetting(path.Dir(name), line) {
				note("its php_value and php_flag settings are now in .user.ini")
			} else {
				note("some PHP settings, such as %.50s, are disabled; move them to .user.ini", words[1])
			}
		case guarded:
		case directive == "suphp_configpath", directive == "fcgiwrapper", directive == "fcgidwrapper", strings.HasPrefix(directive, "lsapi_"):
			disable = true
		case otherModule().MatchString(directive):
			disable = true
			note("directives of modules that are not available here, such as %.50s, are disabled", words[0])
		case strings.HasPrefix(directive, "ssl"): // it restricts access, so it must not just be disabled
			note("%.50s is not supported, so this directory answers with status 500 until you remove it", words[0])
		case strings.HasPrefix(directive, "passenger"):
			disable, instead = true, "Require all denied\n"
			note("Passenger applications are not supported, so this directory is denied; see iwx-programs(7)")
		}
		if !disable {
			out.WriteString(line)
			continue
		}
		if version := versionIn(words[1]); version != "" {
			if s := t.siteAt(path.Dir(name)); s == nil {
				note("a directory cannot have its own PHP version, so %s is replaced by that of the site", version)
			} else if s.PHP == "yes" {
				s.PHP = version
			}
		}
		for part := range strings.Lines(line) {
			out.WriteString(disabled + strings.TrimRight(part, "\\\r\n") + "\n")
		}
		out.WriteString(instead)
	}
	if extensions = lists.Unique(extensions); len(extensions) > 0 {
		note("only .php files run as PHP here, so .%.200s files that contain PHP code are denied", strings.Join(extensions, " and ."))
		out.WriteString(t.denyScripts(path.Dir(name), extensions))
	}
	return out.String()
}

var plainName = input.Pattern(`^[\w.-]+$`)

// denyScripts returns directives that deny the files below dir that have one of the extensions and contain PHP code.
func (t *translator) denyScripts(dir string, extensions []string) string {
	const most = 1000
	var patterns []string
	t.fail(archive.Walk(t.root, dir, func(_ *os.Root, dir string, e fs.DirEntry) error {
		// Apache looks at every extension of a name.
		parts := strings.Split(strings.ToLower(e.Name()), ".")[1:]
		handled := func(ext string) bool { _, found := slices.BinarySearch(extensions, ext); return found }
		if len(patterns) <= most && !e.IsDir() && slices.ContainsFunc(parts, handled) && !strings.HasSuffix(e.Name(), ".php") && t.hasPHP(path.Join(dir, e.Name())) {
			patterns = append(patterns, "^"+quoted(e.Name())+"$")
		}
		return t.ctx.Err()
	}))
	if len(patterns) > most {
		patterns = lists.Map(extensions, func(ext string) string { return `(?i)\.` + quoted(ext) + `(\.|$)` })
	}
	var out strings.Builder
	for _, pattern := range lists.Unique(patterns) {
		fmt.Fprintf(&out, "\n# Added by iwx-site import, so that PHP code is not sent as text.\n<FilesMatch \"%s\">\nRequire all denied\n</FilesMatch>\n", pattern)
	}
	return out.String()
}

// quoted returns a regular expression for a name that needs no further quoting in Apache's configuration.
func quoted(name string) string {
	if plainName().MatchString(name) {
		return regexp.QuoteMeta(name)
	}
	var b strings.Builder
	for _, c := range []byte(name) {
		fmt.Fprintf(&b, `\x%02x`, c)
	}
	return b.String()
}

// hasPHP reports whether a file has an opening tag of PHP. One that is too large to search counts as having one.
func (t *translator) hasPHP(name string) bool {
	f, err := t.root.Open(name)
	if err != nil {
		return false
	}
	defer f.Close()
	data, _ := io.ReadAll(io.LimitReader(f, maxFile))
	return len(data) == maxFile || bytes.Count(data, []byte("<?")) > bytes.Count(data, []byte("<?xml"))
}
