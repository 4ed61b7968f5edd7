package webconf

import (
	"slices"
	"strings"

	"iwx/lib/sys/input"
)

// parseNginx parses the text of an nginx configuration.
func parseNginx(text string) ([]directive, error) {
	p := &nginxParser{text: text, line: 1}
	list, err := p.block(0)
	if err == nil && p.pos < len(text) {
		err = p.bad("unexpected }")
	}
	return list, err
}

type nginxParser struct {
	text string
	pos  int
	line int
}

func (p *nginxParser) bad(what string) error { return &syntaxError{p.line, what} }

// block parses directives up to a closing brace, which it does not consume, or up to the end.
func (p *nginxParser) block(depth int) (list []directive, err error) {
	if depth > maxNested {
		return nil, p.bad("blocks are nested too deeply")
	}
	var words []string
	line := 0
	for {
		word, mark, err := p.next()
		if err != nil {
			return nil, err
		}
		switch {
		case mark == 0:
			if words == nil {
				line = p.line
			}
			words = append(words, word)
			continue
		case mark != ';' && mark != '{': // the end of the block or the text
			if words != nil {
				return nil, p.bad("directive " + words[0] + " is not terminated")
			}
			return list, nil
		case words == nil:
			return nil, p.bad("unexpected " + string(mark))
		}
		d := directive{name: words[0], text: shortText(words[0], words[1:]), args: words[1:], line: line}
		if mark == '{' {
			if strings.HasSuffix(d.name, "_by_lua_block") {
				p.skipLua()
			} else if d.body, err = p.block(depth + 1); err != nil {
				return nil, err
			}
			if p.pos == len(p.text) {
				return nil, &syntaxError{line, "the block for " + d.name + " is not closed"}
			}
			p.pos++
		}
		list, words = append(list, d), nil
	}
}

// endOfText is the mark that next returns at the end of the text.
const endOfText = 1

// next returns the next token. For a word, mark is 0. Otherwise mark is ';', '{', '}' or endOfText. It does
// not consume a closing brace.
func (p *nginxParser) next() (word string, mark byte, err error) {
	// Skip white space and comments.
	for p.pos < len(p.text) && strings.IndexByte(" \t\r\n#", p.text[p.pos]) >= 0 {
		size := 1
		switch p.text[p.pos] {
		case '\n':
			p.line++
		case '#':
			comment, _, _ := strings.Cut(p.text[p.pos:], "\n")
			size = len(comment)
		}
		p.pos += size
	}
	if p.pos == len(p.text) {
		return "", endOfText, nil
	}

	first := p.text[p.pos]
	switch first {
	case ';', '{':
		p.pos++
		return "", first, nil
	case '}':
		return "", first, nil
	case '"', '\'': // a backslash escapes the quote and itself
		var b strings.Builder
		start := p.line
		for p.pos++; p.pos < len(p.text); p.pos++ {
			c := p.text[p.pos]
			switch {
			case c == first:
				p.pos++
				return b.String(), 0, nil
			case c == '\n':
				p.line++
			case c == '\\' && p.pos+1 < len(p.text) && (p.text[p.pos+1] == first || p.text[p.pos+1] == '\\'):
				p.pos++
				c = p.text[p.pos]
			}
			b.WriteByte(c)
		}
		return "", 0, &syntaxError{start, "unclosed quote"}
	}

	// A word without quotes, in which ${ does not begin a block.
	start := p.pos
	for ; p.pos < len(p.text); p.pos++ {
		switch c := p.text[p.pos]; {
		case c == '\\' && p.pos+1 < len(p.text):
			p.pos++
		case c == '{' && p.text[p.pos-1] == '$' && p.pos > start:
			n := strings.IndexByte(p.text[p.pos:], '}')
			if n < 0 {
				return "", 0, p.bad("${ is not closed")
			}
			p.pos += n
		case strings.IndexByte(" \t\r\n;{", c) >= 0:
			return p.text[start:p.pos], 0, nil
		}
	}
	return p.text[start:], 0, nil
}

// luaToken matches a comment or string of Lua at the beginning of a text. Long brackets have a level: the
// number of their equals signs.
var luaToken = input.Pattern(`^(?:(?:--)?(\[=*\[)|--[^\n]*|"(?:[^"\\]|\\(?s:.))*"|'(?:[^'\\]|\\(?s:.))*')`)

// skipLua skips a program of lua-nginx-module, up to the brace that closes its block. Braces in comments and
// strings do not count.
func (p *nginxParser) skipLua() {
	start := p.pos
	for depth := 0; p.pos < len(p.text); p.pos++ {
		switch p.text[p.pos] {
		case '{':
			depth++
		case '}':
			depth--
		case '-', '[', '"', '\'':
			found := luaToken().FindStringSubmatch(p.text[p.pos:])
			if found == nil {
				continue
			}
			size := len(found[0])
			if found[1] != "" { // the string or comment ends at the closing long bracket
				_, after, _ := strings.Cut(p.text[p.pos:], strings.ReplaceAll(found[1], "[", "]"))
				size = len(p.text) - p.pos - len(after)
			}
			p.pos += size - 1
		}
		if depth < 0 {
			break
		}
	}
	p.line += strings.Count(p.text[start:p.pos], "\n")
}

// nginxQuiet has the directives that a site does not need, like apacheQuiet.
const nginxQuiet = `access_log error_log http2 ssl_protocols ssl_ciphers ssl_prefer_server_ciphers ssl_session_cache
	ssl_session_timeout ssl_session_tickets ssl_dhparam ssl_ecdh_curve ssl_stapling ssl_stapling_verify ssl_trusted_certificate
	gzip gzip_comp_level gzip_disable gzip_min_length gzip_proxied gzip_types gzip_vary sendfile tcp_nodelay tcp_nopush server_tokens
	server_name_in_redirect keepalive_timeout client_body_timeout client_body_buffer_size client_header_timeout send_timeout
	fastcgi_buffers fastcgi_buffer_size fastcgi_busy_buffers_size fastcgi_connect_timeout fastcgi_hide_header
	fastcgi_max_temp_file_size fastcgi_request_buffering fastcgi_send_timeout`

// nginx returns the server blocks of an nginx configuration, with the settings that they inherit from http.
// It stores the other directives of http in s.top, and all other directives by file in s.extra.
func (s *Served) nginx(list []directive) (blocks []*block) {
	var inherited block
	for _, d := range list {
		if d.name != "http" {
			s.extra[d.file] = append(s.extra[d.file], d.text)
			continue
		}
		for _, inner := range d.body { // servers also inherit directives that come later
			inherited.nginxDirective(inner)
		}
		inherited.left, inherited.observable, inherited.own, inherited.withPHP = nil, nil, nil, nil
		inherited.setCertificates(directivesNamed(d.body, "ssl_certificate"), directivesNamed(d.body, "ssl_certificate_key"))
		s.top = slices.DeleteFunc(slices.Clone(d.body), func(d directive) bool { return d.name == "server" })
		for _, inner := range d.body {
			if inner.name != "server" {
				s.extra[inner.file] = append(s.extra[inner.file], inner.text)
				continue
			}
			b := inherited
			b.file, b.body = inner.file, inner.body
			b.setCertificates(directivesNamed(inner.body, "ssl_certificate"), directivesNamed(inner.body, "ssl_certificate_key"))
			var firstReturn *directive
			for i, d := range inner.body {
				if d.name == "return" && firstReturn == nil {
					firstReturn = &inner.body[i]
				} else {
					b.nginxDirective(d)
				}
			}
			// The servers of certbot end with "return 404", after an if for each name that redirects.
			if firstReturn != nil && !b.nginxReturn(*firstReturn) && (b.redirect == "" || b.tls) {
				b.unsupported(*firstReturn)
			}
			if b.listens == nil {
				b.listens = []string{"80"}
			}
			blocks = append(blocks, &b)
		}
	}
	for _, b := range blocks {
		b.cert, b.key = s.config.absolute(b.cert), s.config.absolute(b.key)
	}
	return blocks
}

// nginxDirective reads one directive that a server block has or inherits, and sets the addresses, names,
// document root, TLS, redirect or PHP of b. A directive that a site of iwx cannot reproduce is recorded as
// unsupported, or as an obstacle.
func (b *block) nginxDirective(d directive) {
	arg := d.firstArg()
	b.own = append(b.own, d.name)
	switch d.name {
	case "listen":
		rest := min(1, len(d.args))
		b.listens = append(b.listens, d.args[:rest]...)
		for _, parameter := range d.args[rest:] {
			switch name, _, _ := strings.Cut(parameter, "="); name {
			case "ssl":
				b.tls = true
			case "default_server", "default":
				b.defaults = append(b.defaults, arg)
				b.obstacle("is the default server for unknown names, %s", parameter)
			case "http2", "reuseport", "deferred", "bind", "ipv6only", "backlog", "rcvbuf", "sndbuf", "fastopen", "so_keepalive", "setfib", "accept_filter":
				// of the socket alone: a site does not need them
			default:
				b.obstacle("listens with %s, which templates do not support", parameter)
			}
		}
	case "server_name":
		b.names = append(b.names, d.args...)
	case "root":
		b.root = arg
	case "ssl":
		b.tls = arg == "on"
	case "ssl_certificate", "ssl_certificate_key": // setCertificates reads them
	case "client_max_body_size": // a site with PHP accepts 64M
		if size, err := input.Size(arg); err != nil || size > 64<<20 || size == 0 {
			b.unsupported(d)
		}
	case "index":
		if !isIndex(d.args) {
			b.unsupported(d)
		}
	case "if": // certbot and others redirect to HTTPS with these conditions
		text := strings.Trim(strings.Join(d.args, " "), "()")
		testsName := strings.HasPrefix(text, "$host = ") || strings.HasPrefix(text, "$http_host = ")
		testsHTTP := slices.Contains([]string{
			"$scheme = http", "$scheme != https", "$https =", "$https = ", "$https != on", "$server_port = 80", "$server_port != 443",
		}, text)
		switch {
		case !testsName && !testsHTTP || len(d.body) != 1 || !b.nginxReturn(d.body[0]):
			b.unsupported(d)
		case testsName:
			b.someNames = &d
		default:
			b.plainHTTP = true
		}
	case "location":
		if !slices.Equal(d.args, []string{"/"}) {
			if !b.nginxPHP(d) {
				b.unsupported(d)
			}
			return
		}
		for _, inner := range d.body {
			switch {
			case inner.name == "try_files" && slices.Equal(inner.args, []string{"$uri", "$uri/", "=404"}):
			case inner.name == "try_files" && len(inner.args) == 3 && slices.Equal(inner.args[:2], []string{"$uri", "$uri/"}) &&
				slices.Contains([]string{"/index.php", "/index.php?$args", "/index.php$is_args$args", "/index.php?$query_string"}, inner.args[2]):
				b.withPHP = append(b.withPHP, inner.withPlace())
			case inner.name == "root" || inner.name == "index":
				b.nginxDirective(inner)
			case !b.nginxReturn(inner):
				b.unsupported(inner)
			}
		}
	default:
		if !slices.Contains(strings.Fields(nginxQuiet), d.name) {
			b.unsupported(d)
		}
	}
}

// nginxPHP reports whether d is a location that passes PHP files to PHP-FPM. If so, it records that the
// virtual host runs PHP, and records as unsupported whatever in the location a site of iwx does not have.
func (b *block) nginxPHP(d directive) bool {
	// The parameters that every site gets: RFC 3875 §4.1, and those that the fastcgi.conf of nginx and
	// Debian adds.
	const standard = `SCRIPT_FILENAME QUERY_STRING REQUEST_METHOD CONTENT_TYPE CONTENT_LENGTH SCRIPT_NAME REQUEST_URI DOCUMENT_URI DOCUMENT_ROOT
		SERVER_PROTOCOL REQUEST_SCHEME HTTPS GATEWAY_INTERFACE SERVER_SOFTWARE REMOTE_ADDR REMOTE_PORT REMOTE_USER SERVER_ADDR SERVER_PORT
		SERVER_NAME REDIRECT_STATUS PATH_INFO PATH_TRANSLATED HTTP_HOST HTTP_PROXY`
	pass := directivesNamed(d.body, "fastcgi_pass")
	if len(pass) != 1 || len(pass[0].args) != 1 || !strings.Contains(strings.Join(d.args, " "), "php") {
		return false
	}
	if len(d.args) != 2 || !strings.HasPrefix(d.args[0], "~") || !phpNames().MatchString(d.args[1]) {
		b.unsupported(d) // it is for some programs only, as index.php of Laravel
	}
	b.runsPHP(pass[0].args[0])
	for _, inner := range d.body {
		switch inner.name {
		case "fastcgi_pass", "fastcgi_index", "fastcgi_split_path_info", "try_files", "fastcgi_intercept_errors":
		case "if": // to refuse what does not exist, as the documentation of WordPress has it
			if len(inner.args) != 2 || inner.args[0] != "(!-f" || len(inner.body) != 1 || inner.body[0].name != "return" {
				b.unsupported(inner)
			}
		case "set":
			if inner.firstArg() != "$path_info" {
				b.unsupported(inner)
			}
		case "fastcgi_param":
			if len(inner.args) < 2 || !slices.Contains(strings.Fields(standard), inner.args[0]) {
				b.unsupported(inner)
			}
		default:
			if !slices.Contains(strings.Fields(nginxQuiet), inner.name) {
				b.unsupported(inner)
			}
		}
	}
	return true
}

// nginxReturn reads a redirect to HTTPS, and reports whether the directive is one.
func (b *block) nginxReturn(d directive) bool {
	return d.name == "return" && len(d.args) == 2 && slices.Contains([]string{"301", "302", "307", "308"}, d.args[0]) && b.sendsTo(d.args[1])
}

// lostNginx returns the directives of the http block that apply to the website f and would not apply in the
// same way to successor, the parsed virtual host of its new site. Either the successor overrides them, or
// they depend on the path of the files, which changes.
func (s *Served) lostNginx(f *Website, successor []directive) (list []string) {
	usesPath := func(arg string) bool {
		return strings.Contains(arg, "$request_filename") || strings.Contains(arg, "$document_root") || strings.Contains(arg, "$realpath_root")
	}
	for _, d := range s.top {
		if d.name != "log_format" && d.name != "access_log" && slices.ContainsFunc(d.args, usesPath) {
			list = append(list, d.withPlace())
		}
		if d.name == "disable_symlinks" && slices.Equal(d.args, []string{"off"}) {
			continue // the default
		}
		for _, server := range successor {
			replaced := slices.ContainsFunc(server.body, func(setting directive) bool {
				return setting.name == d.name && !slices.Equal(setting.args, d.args) && !slices.Contains([]string{"root", "ssl_certificate", "ssl_certificate_key"}, d.name)
			})
			inherits := slices.ContainsFunc(f.blocks, func(b *block) bool { return b.redirect == "" && !slices.Contains(b.own, d.name) })
			if replaced && inherits {
				list = append(list, d.withPlace())
			}
		}
	}
	return list
}

func allServers(list []directive) (servers []directive) {
	for _, d := range list {
		if d.name == "server" && d.body != nil {
			servers = append(servers, d)
		}
		servers = append(servers, allServers(d.body)...)
	}
	return servers
}
