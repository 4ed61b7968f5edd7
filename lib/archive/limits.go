package archive

import (
	"archive/tar"
	"fmt"
	"strings"
)

// The limits that iwx-archive(5) states.
const (
	MaxBytes   = 4 << 40    // of all files together
	MaxEntries = 20_000_000 // files, directories and links

	maxSparse   = 256 << 30 // apparent size of all sparse files: package tar reads holes byte by byte
	maxPath     = 3072      // bytes, which leaves room below PATH_MAX for the user's directory
	maxName     = 255       // bytes of one component
	maxDepth    = 256       // components, each of which is an open directory
	maxSetAside = 100_000   // links that are kept in memory
	maxAccount  = 32 << 20  // bytes of AccountFile
	maxNotes    = 1000      // skipped entries that are listed by name
)

// cleanName returns an entry's name without "./" and redundant slashes, "" for the top directory. If the name is
// not allowed, it returns the reason.
func cleanName(name string) (clean, refusal string) {
	if len(name) > maxPath {
		return "", fmt.Sprintf("has a path of more than %d bytes", maxPath)
	}
	if strings.HasPrefix(name, "/") {
		return "", "leads outside the archive"
	}
	parts := make([]string, 0, 16)
	for part := range strings.SplitSeq(name, "/") {
		switch {
		case part == "..":
			return "", "leads outside the archive"
		case len(part) > maxName:
			return "", fmt.Sprintf("has a name of more than %d bytes", maxName)
		case part != "" && part != ".":
			parts = append(parts, part)
		}
	}
	if len(parts) > maxDepth {
		return "", fmt.Sprintf("is more than %d directories deep", maxDepth)
	}
	return strings.Join(parts, "/"), ""
}

func isSparse(h *tar.Header) bool {
	for key := range h.PAXRecords {
		if strings.HasPrefix(key, "GNU.sparse.") {
			return true
		}
	}
	return h.Typeflag == tar.TypeGNUSparse
}

// notes lists skipped entries. After maxNotes it only counts them.
type notes struct {
	list []string
	more int
}

func (n *notes) add(format string, args ...any) {
	if len(n.list) == maxNotes {
		n.more++
		return
	}
	n.list = append(n.list, fmt.Sprintf(format, args...))
}

func (n *notes) all() []string {
	if n.more == 0 {
		return n.list
	}
	return append(n.list[:maxNotes:maxNotes], fmt.Sprintf("%d more entries were skipped or changed", n.more))
}
