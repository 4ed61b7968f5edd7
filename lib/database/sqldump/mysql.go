package sqldump

import (
	"io"
	"strings"

	"iwx/lib/database"
	"iwx/lib/sys/input"
)

// translate replaces the collations and the sql_mode that a server may lack in a statement of a dump, other than rows.
func translate(text []byte, version string) []byte {
	if database.IsMySQL(version) && settingStart().Match(text) { // That mode is in MariaDB's default sql_mode, which each stored program records.
		text = []byte(strings.NewReplacer(",NO_AUTO_CREATE_USER", "", "NO_AUTO_CREATE_USER,", "", "NO_AUTO_CREATE_USER", "").Replace(string(text)))
	}
	return ReplaceCode(text, newCollation(), func(m []string) string { return m[1] + closestCollation(m[2], version) + m[3] })
}

// fromMySQL reports whether the header of a dump names MySQL as its server.
func fromMySQL(dump io.ReaderAt) bool {
	start, _ := io.ReadAll(io.NewSectionReader(dump, 0, 64<<10)) // Whoever reads the rest reports an error.
	m := serverComment().FindSubmatch(start)
	return m != nil && database.IsMySQL(string(m[1]))
}

var serverComment = input.Pattern(`(?m)^-- Server version\t(.+)`)
