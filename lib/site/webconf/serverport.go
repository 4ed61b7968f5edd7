package webconf

import (
	"slices"
	"strings"
)

// proxiedPort is the port at which a server block gets the HTTPS visitors of a proxy.
const proxiedPort = "10443"

// portUse returns a directive that makes a server block of nginx work differently if $server_port is not 443, or the
// zero value. outer has the other directives of the http block.
func portUse(server directive, outer []directive) Setting {
	effective := inEffect(server.body, outer)
	for _, d := range effective {
		if d.needsPort443() {
			isOuter := slices.ContainsFunc(outer, func(o directive) bool { return o.file == d.file && o.line == d.line && o.text == d.text })
			return Setting{Args: d.args, File: d.file, Text: d.withPlace(), Inherited: isOuter}
		}
	}
	for _, m := range outer {
		if m.name != "map" || !m.mapsPort() {
			continue
		}
		variable := strings.TrimPrefix(m.lastArg(), "$")
		if slices.ContainsFunc(effective, func(d *directive) bool { return d.uses(variable) }) {
			return Setting{Args: m.args, File: m.file, Text: m.withPlace(), Inherited: true}
		}
	}
	return Setting{}
}

// parameterDirective returns the name of the directives that say what a directive such as proxy_pass sends to an
// application. It is "" for all other directives.
func parameterDirective(name string) string {
	switch name {
	case "proxy_pass", "grpc_pass":
		return strings.TrimSuffix(name, "pass") + "set_header"
	case "fastcgi_pass", "uwsgi_pass", "scgi_pass":
		return strings.TrimSuffix(name, "pass") + "param"
	}
	return ""
}

// isParameter reports whether a directive sets a header or a parameter for an application.
func (d *directive) isParameter() bool {
	switch d.name {
	case "proxy_set_header", "grpc_set_header", "fastcgi_param", "uwsgi_param", "scgi_param":
		return true
	}
	return false
}

// inEffect returns the directives of a block and of the blocks in it. Of the headers and parameters for applications, it
// returns only those that are sent. A block that has none of a kind inherits them from outer.
func inEffect(body, outer []directive) (list []*directive) {
	var parameters []directive
	for _, d := range outer {
		if d.isParameter() && !slices.ContainsFunc(body, func(own directive) bool { return own.name == d.name }) {
			parameters = append(parameters, d)
		}
	}
	for _, d := range body {
		if d.isParameter() {
			parameters = append(parameters, d)
		}
	}
	for i := range body {
		d := &body[i]
		if d.isParameter() {
			continue
		}
		list = append(list, d)
		list = append(list, sent(parameters, parameterDirective(d.name))...)
		if len(d.body) > 0 {
			list = append(list, inEffect(d.body, parameters)...)
		}
	}
	return list
}

// sent returns the directives with a name. If a parameter is repeated, an application uses the last value.
func sent(parameters []directive, name string) (list []*directive) {
	for i := range parameters {
		d := &parameters[i]
		if d.name != name {
			continue
		}
		repeats := func(later directive) bool { return later.name == name && later.firstArg() == d.firstArg() }
		if !strings.HasSuffix(name, "_param") || !slices.ContainsFunc(parameters[i+1:], repeats) {
			list = append(list, d)
		}
	}
	return list
}

// uses reports whether an argument of a directive has a variable, whose name is given without the dollar sign.
func (d *directive) uses(variable string) bool {
	const nameCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_"
	for _, arg := range d.args {
		for _, after := range strings.Split(arg, "$")[1:] {
			rest, found := strings.CutPrefix(strings.TrimPrefix(after, "{"), variable)
			if found && rest == strings.TrimLeft(rest, nameCharacters) {
				return true
			}
		}
	}
	return false
}

// mapsPort reports whether a map has another result at proxiedPort than at port 443.
func (d *directive) mapsPort() bool {
	hasKey := func(port string) bool {
		return slices.ContainsFunc(d.body, func(entry directive) bool { return strings.Contains(entry.name, port) })
	}
	if d.uses("server_port") && hasKey("443") {
		return !hasKey(proxiedPort)
	}
	return slices.ContainsFunc(d.body, func(entry directive) bool { return entry.uses("server_port") })
}

// needsPort443 reports whether a directive of nginx compares the port of the connection with 443, or passes it on in a
// redirect or to an application.
func (d *directive) needsPort443() bool {
	if !d.uses("server_port") {
		return false
	}
	switch d.name {
	case "if":
		return strings.Contains(strings.Join(d.args, " "), "443")
	case "return":
		return strings.HasPrefix(d.firstArg(), "30") || len(d.args) == 1
	case "rewrite", "proxy_redirect":
		return true
	}
	return d.isParameter()
}
