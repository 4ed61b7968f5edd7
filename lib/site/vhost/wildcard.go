package vhost

import (
	"fmt"
	"strings"

	"iwx/lib/site"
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
