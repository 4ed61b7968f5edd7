package vhost

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/sys/lists"
)

// yieldMark begins a virtual host that lets the sites below its wildcards answer first.
const yieldMark = "# Sites below a wildcard come first, since Apache uses the first virtual host that matches.\n"

// yielding returns an Apache virtual host that first includes those of the sites whose domains its wildcards match.
// Apache reads these files again in their turn, to no effect. The variable keeps a file from including itself.
func yielding(text string, f Fields) string {
	includes := ""
	for _, alias := range f.Aliases {
		if strings.HasPrefix(alias, site.Wildcard) {
			includes += fmt.Sprintf("IncludeOptional sites-enabled/%s\nIncludeOptional conf.d/%[1]s\n", filePrefix+alias+fileSuffix)
		}
	}
	if includes == "" {
		return text
	}
	return yieldMark + fmt.Sprintf("<IfDefine !%s>\nDefine %[1]s\n%sUnDefine %[1]s\n%[3]s\n</IfDefine>\n", "IWX_IN_"+f.Domain, includes, text)
}

// Yields reports whether sites whose domains are below the wildcards of a virtual host get their requests. nginx always
// prefers the closest name. s may be nil.
func (s *Server) Yields(text string) bool {
	return s == nil || s.Syntax != "apache" || strings.Contains(text, yieldMark)
}

// withoutHTTPSFile is the name of the file of WithoutHTTPS. It comes after defaultHost, and before all sites.
const withoutHTTPSFile = "-no-https"

// WithoutHTTPS returns the change that keeps a wildcard from answering over HTTPS for the sites below it that have no
// certificate. They get status 421, as all other sites without one do from DefaultHost.
func (s *Server) WithoutHTTPS(sites []site.Spec) (Change, error) {
	secure := map[string]bool{}
	for i := range sites {
		for _, alias := range sites[i].Aliases {
			secure[alias] = secure[alias] || !sites[i].Deleted && sites[i].Certificate != ""
		}
	}
	below := lists.Filter(sites, func(o site.Spec) bool {
		return !o.Deleted && o.Certificate == "" && site.Covering(o.Domain, func(name string) bool { return secure[name] }) != ""
	})
	if len(below) == 0 {
		return Change{Domain: withoutHTTPSFile}, nil
	}
	// These sites may have wildcards too, so subdomains come first.
	slices.SortFunc(below, func(a, b site.Spec) int { return cmp.Or(len(b.Domain)-len(a.Domain), cmp.Compare(a.Domain, b.Domain)) })
	text := clientsNotice
	for _, o := range below {
		names := strings.Join(o.Names(), " ")
		if s.Syntax == "nginx" {
			text += s.nginxRefusal(names, "", "")
			continue
		}
		text += yielding(fmt.Sprintf(`<VirtualHost *:443>
	ServerName default.iwx.invalid
	ServerAlias %s
	SSLEngine on
	SSLCertificateFile "%s"
	Redirect 421 /
</VirtualHost>
`, names, s.defaultCertificate()), Fields{Domain: o.Domain, Aliases: o.Aliases})
	}
	return Change{Domain: withoutHTTPSFile, Text: text}, s.MakeDefaultCertificate()
}
