package firewall

import (
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// This file tells the ports that iwx has opened from those of the administrator.

// OpensMariaDB is the line that iwx adds to its option file, unless the administrator has chosen MariaDB's addresses.
const OpensMariaDB = "bind_address = *"

func openedMariaDB(root string) bool {
	text, _ := atomicfile.ReadText(filepath.Join("/", root, host.FamilyOf(root).MariaDBFile))
	return slices.Contains(strings.Split(text, "\n"), OpensMariaDB)
}

// exportLine matches a line of exports(5) that is neither empty nor a comment.
var exportLine = input.Pattern(`(?m)^[ \t]*[^#\s]`)

// HasOtherNFS reports whether a server needs the ports of NFS or rpcbind for more than the cluster's shares: it exports
// other directories, or has an NFSv3 mount, whose server calls back about locks.
func HasOtherNFS(root string) bool {
	files, _ := filepath.Glob(filepath.Join("/", root, "etc/exports.d/*.exports"))
	for _, file := range append(files, filepath.Join("/", root, "etc/exports")) {
		text, _ := atomicfile.ReadText(file)
		if filepath.Base(file) != "iwx.exports" && exportLine().MatchString(text) {
			return true
		}
	}
	mounts, _ := host.ReadMounts(filepath.Join("/", root, host.Mountinfo))
	return slices.ContainsFunc(mounts, func(m host.Mount) bool { return m.Type == "nfs" })
}
