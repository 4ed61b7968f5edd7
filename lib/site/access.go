package site

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
)

// UsesLocalhost reports whether Localhost makes a difference on a server.
func (s *Site) UsesLocalhost() bool {
	return s.Localhost && (s.PHP != "" || s.Crontab != "" || s.OwnCrontab != "")
}

// AccessDigest is like Digest, for the fields Localhost and Password. Version 0.1 did not store those on a node, so
// they can still be missing there.
func AccessDigest(specs []Spec) string {
	var lines []string
	for i := range specs {
		if s := &specs[i]; !s.Deleted && (s.UsesLocalhost() || s.Password != "") {
			lines = append(lines, fmt.Sprintln(s.Domain, s.UsesLocalhost(), s.Password))
		}
	}
	slices.Sort(lines)
	sum := sha256.Sum256(fmt.Append(nil, lines))
	return hex.EncodeToString(sum[:16])
}
