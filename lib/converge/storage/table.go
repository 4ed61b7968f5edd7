package storage

import (
	"context"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// ExportTable holds what the NFS server exports now, by path. Besides the lines of iwx, that includes those of the
// administrator, such as one for a backup host.
type ExportTable map[string][]tableEntry

type tableEntry struct {
	client  string // an address, or a host name if /etc/exports has that for the same address
	options []string
}

// ParseTable reads the text of TableFile: lines with a path, a tab, and "client(options)".
func ParseTable(text string) ExportTable {
	t := ExportTable{}
	for line := range strings.Lines(text) {
		path, rest, found := strings.Cut(strings.TrimSpace(line), "\t")
		client, options, _ := strings.Cut(strings.TrimSuffix(rest, ")"), "(")
		if found && client != "" && !strings.HasPrefix(path, "#") {
			t[path] = append(t[path], tableEntry{client, strings.Split(options, ",")})
		}
	}
	return t
}

// entriesOf returns the entries for a directory, which the table has under its real path.
func (t ExportTable) entriesOf(path string) []tableEntry {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return t[resolved]
	}
	return t[path]
}

// lookupLimit is how long the host names of a table may take to resolve.
const lookupLimit = time.Second

// Unserved returns those of the clients to which a directory is not exported.
func (t ExportTable) Unserved(ctx context.Context, path string, clients []netip.Addr) []netip.Addr {
	ctx, cancel := context.WithTimeout(ctx, lookupLimit)
	defer cancel()
	missing := slices.Clone(clients)
	var names []string
	for _, entry := range t.entriesOf(path) {
		addr, err := netip.ParseAddr(entry.client)
		if err != nil {
			names = append(names, entry.client)
			continue
		}
		missing = slices.DeleteFunc(missing, func(client netip.Addr) bool { return client == addr })
	}
	for _, name := range names {
		if len(missing) == 0 {
			break
		}
		found, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", name) // A network or a pattern is no host name.
		for _, addr := range found {
			missing = slices.DeleteFunc(missing, func(client netip.Addr) bool { return client == addr.Unmap() })
		}
	}
	return missing
}

// matches reports whether a share is exported to all of its clients, and no longer to a former one. The entries that
// iwx has made have the share's fsid.
func (t ExportTable) matches(ctx context.Context, path string, spec exportSpec) bool {
	for _, entry := range t.entriesOf(path) {
		addr, err := netip.ParseAddr(entry.client)
		if err == nil && slices.Contains(entry.options, "fsid="+spec.FSID) && !slices.Contains(spec.Clients, addr) {
			return false
		}
	}
	return len(t.Unserved(ctx, path, spec.Clients)) == 0
}
