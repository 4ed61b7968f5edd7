package webconf

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
)

// VirtualHost says where a virtual host listens.
type VirtualHost struct {
	Name    string // the first one; "" if it has none
	Place   string // FILE:LINE of its beginning
	File    string
	Listens []netip.AddrPort // see ParseListen
}

// maxSiteFiles is the limit on files for VirtualHosts, which may have to read those of all sites.
const maxSiteFiles = 1_000_000

// VirtualHosts reads a configuration, and returns the server blocks of nginx in order; Apache can list its own.
// Only a change of one of the files and directories in sources can change them. Those are returned with an error too.
func VirtualHosts(from Source) (hosts []*VirtualHost, sources []string, err error) {
	c := newConfig(from)
	c.fileLimit = maxSiteFiles
	if from.Syntax == "nginx" {
		c.included = map[string][]directive{}
	}
	list, err := c.read(from.File, 0)
	sources = slices.Clone(c.paths)
	for _, pattern := range c.globs {
		sources = append(sources, filepath.Dir(pattern))
	}
	slices.Sort(sources)
	sources = slices.Compact(sources)
	if err != nil || from.Syntax != "nginx" {
		return nil, sources, err
	}
	for _, http := range directivesNamed(list, "http") {
		for _, server := range directivesNamed(http.body, "server") {
			hosts = append(hosts, nginxHost(server))
		}
	}
	return hosts, sources, nil
}

// includeOnce is include for the many blocks of nginx that have the same pattern.
func (c *config) includeOnce(d directive, depth int) ([]directive, error) {
	list, known := c.included[d.firstArg()]
	if !known {
		var err error
		list, err = c.include(d, depth)
		if err != nil {
			return nil, err
		}
		c.included[d.firstArg()] = list
	}
	return list, nil
}

func nginxHost(server directive) *VirtualHost {
	h := &VirtualHost{Place: fmt.Sprintf("%s:%d", server.file, server.line), File: server.file}
	if names := directivesNamed(server.body, "server_name"); len(names) > 0 {
		h.Name = names[0].firstArg()
	}
	listens := directivesNamed(server.body, "listen")
	if len(listens) == 0 {
		h.Listens = []netip.AddrPort{ParseListen("80")}
	}
	for _, d := range listens {
		if !slices.Contains(d.args, "quic") { // That is UDP, which no balancer of iwx forwards.
			h.Listens = append(h.Listens, ParseListen(d.firstArg()))
		}
	}
	return h
}
