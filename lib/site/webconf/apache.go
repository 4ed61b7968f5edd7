package webconf

import (
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// parseApache parses the text of an apache configuration ("Configuration Files" in httpd's manual). Each
// line has a directive, and a backslash at the end continues it. Comments take whole lines. The names of
// directives are case-insensitive.
func parseApache(text string) ([]directive, error) {
	// A section such as <Directory> is open until its closing line. list has the directives of the
	// innermost.
	type open struct {
		section directive
		list    []directive // before it, in the enclosing section
	}
	var stack []open
	var list []directive
	lines := strings.Split(text, "\n")
	for i := 0; i < len(lines); i++ {
		number := i + 1
		line := strings.TrimRight(lines[i], "\r")
		for strings.HasSuffix(line, `\`) && i+1 < len(lines) {
			i++
			line = line[:len(line)-1] + strings.TrimRight(lines[i], "\r")
		}
		line = strings.TrimSpace(line)
		name, closing := strings.CutPrefix(line, "</")
		switch {
		case line == "" || line[0] == '#':
			continue
		case closing:
			name = strings.ToLower(strings.TrimRight(name, "> \t"))
			if len(stack) == 0 || stack[len(stack)-1].section.name != name {
				return nil, &syntaxError{number, "unexpected " + shortText("</"+name+">", nil)}
			}
			top := stack[len(stack)-1]
			top.section.body = list
			list, stack = append(top.list, top.section), stack[:len(stack)-1]
		case isMacro(line):
			d := apacheDirective(strings.TrimSuffix(line[1:], ">"), number)
			// Find the line that closes it. Macros can be in macros.
			end := i + 1
			for depth := 1; ; end++ {
				if end == len(lines) {
					return nil, &syntaxError{number, "section <" + d.text + "> is not closed"}
				}
				line := strings.ToLower(strings.TrimSpace(lines[end]))
				if isMacro(line) {
					depth++
				} else if strings.HasPrefix(line, "</macro") {
					depth--
				}
				if depth == 0 {
					break
				}
			}
			d.lines = lines[i+1 : end]
			list, i = append(list, d), end
		case line[0] == '<':
			if len(stack) == maxNested {
				return nil, &syntaxError{number, "sections are nested too deeply"}
			}
			stack = append(stack, open{apacheDirective(strings.TrimSuffix(line[1:], ">"), number), list})
			list = nil
		default:
			list = append(list, apacheDirective(line, number))
		}
	}
	if len(stack) > 0 {
		top := stack[len(stack)-1].section
		return nil, &syntaxError{top.line, "section <" + top.text + "> is not closed"}
	}
	return list, nil
}

// isMacro reports whether a line begins a macro of mod_macro. Its lines are parsed where it is used.
func isMacro(line string) bool {
	name, _, _ := strings.Cut(strings.ToLower(line), " ")
	return name == "<macro"
}

// expandMacro returns the directives that a Use directive of mod_macro stands for: the lines of the macro,
// with the arguments in place of its parameters. They get the file and line of d. It returns none if the
// macro is unknown, has another number of parameters, or is invalid: the server's own test reports that.
func (c *config) expandMacro(d directive, depth int) ([]directive, error) {
	if c.files++; c.files > maxFiles || depth > maxNested {
		return nil, fault.New(fault.Failed, "%s:%d: macros are used too often or nested too deeply", d.file, d.line)
	}
	macro := c.macros[strings.ToLower(d.firstArg())]
	if len(macro.args) != len(d.args) {
		return nil, nil
	}
	var pairs [][]string
	for i, parameter := range macro.args[min(1, len(macro.args)):] {
		if parameter != "" {
			pairs = append(pairs, []string{parameter, d.args[i+1]})
		}
	}
	slices.SortStableFunc(pairs, func(a, b []string) int { return len(b[0]) - len(a[0]) }) // mod_macro prefers the longer one
	text := strings.NewReplacer(slices.Concat(pairs...)...).Replace(strings.Join(macro.lines, "\n"))
	list, err := parseApache(text)
	if err != nil {
		return nil, nil
	}
	eachDirective(list, func(expanded *directive) { expanded.line = d.line })
	return c.resolve(list, d.file, depth)
}

// apacheDirective parses a line of Apache's configuration, and splits it into words as ap_getword_conf does.
// A word can be in quotes of either kind, in which a backslash escapes the quote and itself.
func apacheDirective(line string, lineNumber int) directive {
	var words []string
	for line = strings.TrimLeft(line, " \t"); line != ""; line = strings.TrimLeft(line, " \t") {
		if line[0] != '"' && line[0] != '\'' {
			n := strings.IndexAny(line, " \t")
			if n < 0 {
				n = len(line)
			}
			words, line = append(words, line[:n]), line[n:]
			continue
		}
		var b strings.Builder
		i := 1
		for ; i < len(line) && line[i] != line[0]; i++ {
			if line[i] == '\\' && i+1 < len(line) && (line[i+1] == line[0] || line[i+1] == '\\') {
				i++
			}
			b.WriteByte(line[i])
		}
		words, line = append(words, b.String()), line[min(i+1, len(line)):]
	}
	if words == nil {
		words = []string{""}
	}
	return directive{name: strings.ToLower(words[0]), text: shortText(words[0], words[1:]), args: words[1:], line: lineNumber}
}

// variable matches ${NAME}.
var variable = input.Pattern(`\$\{[^}$]*\}`)

// expandApache expands the variables in the arguments of d, and records in c the variables, macros, modules
// and server root that d sets. It returns true if d is a conditional section such as <IfModule>, which the
// caller replaces with its body. It empties the body if the condition is false, and sets d.conditional if
// that is unknown: a module that no directive loads may be built in.
func expandApache(c *config, d *directive) bool {
	for i, arg := range d.args {
		d.args[i] = variable().ReplaceAllStringFunc(arg, func(text string) string {
			if value, defined := c.defined[text[2:len(text)-1]]; defined {
				return value
			}
			return text
		})
	}
	arg := d.firstArg()
	switch d.name {
	case "serverroot":
		c.base = arg
	case "define":
		c.defined[arg] = strings.Join(d.args[min(1, len(d.args)):], " ")
	case "macro":
		c.macros[strings.ToLower(arg)] = *d
	case "undefmacro":
		delete(c.macros, strings.ToLower(arg))
	case "undefine":
		delete(c.defined, arg)
	case "ifdefine":
		_, defined := c.defined[strings.TrimPrefix(arg, "!")]
		if defined == strings.HasPrefix(arg, "!") {
			d.body = nil
		}
		return true
	case "loadmodule":
		c.modules[arg] = true
		if len(d.args) > 1 {
			c.modules[strings.TrimSuffix(filepath.Base(d.args[1]), ".so")+".c"] = true
		}
	case "ifmodule":
		if name, not := strings.CutPrefix(arg, "!"); !c.modules[name] {
			d.conditional = true
		} else if not {
			d.body = nil
		}
		return true
	}
	d.conditional = slices.Contains([]string{"ifversion", "iffile", "ifdirective", "ifsection"}, d.name)
	return d.conditional
}

// apacheQuiet has the directives that a site does not need: those of logs, and those of protocols and
// ciphers, which certbot includes. For a site, the settings of the whole server apply.
const apacheQuiet = `serveradmin serversignature errorlog customlog transferlog loglevel logformat
	sslprotocol sslciphersuite sslhonorcipherorder sslsessiontickets sslsessioncachetimeout sslusestapling
	sslstaplingreturnrespondererrors sslstaplingrespondertimeout sslcompression ssloptions`

// apache returns the virtual hosts of an Apache configuration, with the settings that they inherit from the
// whole server. It stores the other directives in s.top, and by file in s.extra.
func (s *Served) apache(list []directive) (blocks []*block) {
	var inherited block
	s.top = slices.DeleteFunc(slices.Clone(list), func(d directive) bool { return d.name == "virtualhost" })
	inherited.readApache(directivesNamed(list, // virtual hosts also inherit directives that come later
		"documentroot", "sslengine", "sslcertificatefile", "sslcertificatekeyfile", "sslcertificatechainfile"))
	for _, d := range s.top {
		inherited.apachePHP(d)
	}
	for _, d := range list {
		switch d.name {
		case "virtualhost":
			b := inherited
			b.file, b.afterSites, b.listens, b.body = d.file, d.afterSites, d.args, d.body
			b.readApache(d.body)
			blocks = append(blocks, &b)
		case "namevirtualhost": // has no effect since 2.4
		default:
			s.extra[d.file] = append(s.extra[d.file], d.text)
		}
	}
	for _, b := range blocks {
		for _, name := range []*string{&b.root, &b.cert, &b.chain, &b.key} {
			*name = s.config.absolute(*name)
		}
	}
	return blocks
}

// readApache sets the names, document root, TLS settings, redirect and PHP of a virtual host from its
// directives. Directives that a site of iwx cannot reproduce are recorded as unsupported.
func (b *block) readApache(list []directive) {
	b.left, b.observable = nil, nil
	serverName, rewrites := "", false
	var rules, certs, keys []directive
	for _, d := range list {
		arg := d.firstArg()
		switch d.name {
		case "sslopensslconfcmd": // other commands than these can restrict clients
			if !slices.Contains([]string{"dhparameters", "curves", "groups", "minprotocol", "maxprotocol", "ciphersuites", "cipherstring", "signaturealgorithms"}, strings.ToLower(arg)) {
				b.unsupported(d)
			}
		case "servername": // the last one counts
			if serverName != "" {
				b.names = b.names[1:]
			}
			if _, rest, found := strings.Cut(arg, "://"); found { // it may have a scheme and a port
				arg = rest
			}
			serverName, _, _ = strings.Cut(arg, ":")
			b.names = append([]string{serverName}, b.names...)
		case "serveralias":
			b.names = append(b.names, d.args...)
		case "documentroot":
			b.root = arg
		case "sslengine":
			b.tls = strings.EqualFold(arg, "on")
		case "sslcertificatefile":
			certs = append(certs, d)
		case "sslcertificatekeyfile":
			keys = append(keys, d)
		case "sslcertificatechainfile":
			b.chain = arg
		case "directory", "directorymatch":
			b.sections = append(b.sections, d)
		case "redirect", "redirectpermanent": // of all paths to HTTPS
			if n := len(d.args); n == 0 || n > 1 && d.args[n-2] != "/" || !b.sendsTo(d.args[n-1]) {
				b.unsupported(d)
			}
		case "directoryindex":
			if !isIndex(d.args) {
				b.unsupported(d)
			}
		case "rewriteengine":
			rewrites = strings.EqualFold(arg, "on")
		case "rewritecond", "rewriterule":
			rules = append(rules, d)
		default:
			if !slices.Contains(strings.Fields(apacheQuiet), d.name) && !b.apachePHP(d) {
				b.unsupported(d)
			}
		}
	}
	b.certs, b.keys = replaceFirst(b.certs, certs), replaceFirst(b.keys, keys)
	b.setCertificates(b.certs, b.keys)
	if rewrites { // else the rules have no effect
		for _, d := range rules {
			b.apacheRewrite(d)
		}
	}
}

// apachePHP reports whether d is the usual <FilesMatch> section that passes PHP files to mod_php or PHP-FPM.
// If so, it records that the virtual host runs PHP.
func (b *block) apachePHP(d directive) bool {
	if d.name != "filesmatch" || len(d.args) != 1 || !phpNames().MatchString(d.args[0]) || len(d.body) != 1 || d.body[0].name != "sethandler" {
		return false
	}
	handler := strings.Join(d.body[0].args, " ")
	if handler != "application/x-httpd-php" && !strings.HasPrefix(handler, "proxy:unix:") && !strings.HasPrefix(handler, "proxy:fcgi:") {
		return false
	}
	b.runsPHP(handler)
	return true
}

// replaceFirst returns the certificates or keys of a virtual host. Its own replace as many of the whole
// server, and it also uses the rest.
func replaceFirst(server, own []directive) []directive {
	return slices.Concat(own, server[min(len(own), len(server)):])
}

// apacheRewrite reads a RewriteCond or RewriteRule. It understands only those with which certbot and others
// redirect all paths to HTTPS, and records any other as unsupported.
func (b *block) apacheRewrite(d directive) {
	switch d.name {
	case "rewritecond":
		text := strings.ToLower(strings.Join(d.args[:min(2, len(d.args))], " "))
		switch {
		case slices.Contains([]string{
			"%{https} off", "%{https} =off", "%{https} !=on", "%{https} !on", "%{https} ^off$", "%{https} !^on$",
			"%{server_port} 80", "%{server_port} =80", "%{server_port} ^80$", "%{server_port} !443", "%{server_port} !=443", "%{server_port} !^443$",
			"%{request_scheme} http", "%{request_scheme} =http", "%{request_scheme} ^http$", "%{request_scheme} !https", "%{request_scheme} !=https",
		}, text):
			b.plainHTTP = true
		case strings.HasPrefix(text, "%{server_name} ") || strings.HasPrefix(text, "%{http_host} "):
			b.someNames = &d
		default:
			b.unsupported(d)
		}
	case "rewriterule":
		everyPath := []string{"^", "^.*$", "^(.*)$", "^/(.*)$", "^/?(.*)", "^/?(.*)$", "(.*)", ".*"}
		if len(d.args) != 3 || !slices.Contains(everyPath, d.args[0]) {
			b.unsupported(d)
			return
		}
		redirects, hasOtherFlag := false, false
		for flag := range strings.SplitSeq(strings.Trim(d.args[2], "[]"), ",") {
			name, status, _ := strings.Cut(strings.ToUpper(strings.TrimSpace(flag)), "=")
			switch name {
			case "R", "REDIRECT":
				redirects = true
				// With another status, Apache does not redirect.
				hasOtherFlag = hasOtherFlag || !slices.Contains([]string{"", "301", "302", "303", "307", "308", "PERMANENT", "TEMP", "SEEOTHER"}, status)
			case "L", "LAST", "END", "NE", "NOESCAPE", "QSA", "QSAPPEND", "NC", "NOCASE":
			default:
				hasOtherFlag = true
			}
		}
		if !redirects || hasOtherFlag || !b.sendsTo(d.args[1]) {
			b.unsupported(d)
		}
	}
}
