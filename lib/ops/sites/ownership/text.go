package ownership

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

	"iwx/lib/archive"
	"iwx/lib/site"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// ReadText returns the content of a customer's file, or nil unless it is a readable text file of up to limit bytes.
func ReadText(in *os.Root, name string, limit int64) []byte {
	f, err := in.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Size() > limit {
		return nil
	}
	text := make([]byte, info.Size())
	if _, err := io.ReadFull(f, text); err != nil || bytes.IndexByte(text, 0) >= 0 {
		return nil
	}
	return text
}

var record = input.Pattern(`(?i)([._]log(\.\d+)?|\.sql|/\.\w+_history)$`)

// IsRecord reports whether a file is a log, a dump or a shell history. These mention databases without using them.
func IsRecord(name string) bool { return record().MatchString(name) }

// A Role is what a name stands for in a text.
type Role int

// The roles.
const (
	Unknown    Role = iota // a value whose purpose is not clear
	AsUser                 // the user of a login
	AsDatabase             // a database, or an argument of a call that connects to one
)

// A Mention is an occurrence of a name as a whole value.
type Mention struct {
	At   int // offset in the text
	Role Role
}

// These patterns match the text before a name.
const assigned = `['"\]]*\s*(=>|[=:,>(])\s*(env\([^,()]*,\s*|[^\n;]*\?[?:]\s*|<!\[CDATA\[)?['"]?$`

var (
	comment     = input.Pattern(`^\s*(//|#|;|\* )`)
	userKey     = input.Pattern(`(?i)(user(_?name)?|login)_?` + assigned + `|\s-u ?$`)
	databaseKey = input.Pattern(`(?i)(db|database|schema)[_.-]?(name)?_?` + assigned)
	connection  = input.Pattern(`(?i)((mysqli?|_p?connect|select_db|pdo|wpdb)\s*\(([^()]|\([^()]*\))*['"]|(mysql\w*|mariadb)://(\S*/)?|\b(mysql|mariadb)(-?dump)? (.* )?)$`)
	tablePrefix = input.Pattern("\\b(FROM|JOIN|INTO|UPDATE) +`?$")
	aboutLogins = input.Pattern(`(?i)(\b|_)db|database|mysql|pass|localhost`)
)

// Mentions finds the name of a database or a database user in a program or its settings. The name is often an
// ordinary word, so its role is inferred from the text around it. Comment lines do not count.
func Mentions(text []byte, name string) (list []Mention) {
	const reach = 200
	for end := 0; ; {
		i := bytes.Index(text[end:], []byte(name))
		if i < 0 {
			return list
		}
		at := end + i
		end = at + len(name)
		before, after := text[max(0, at-reach):at], text[end:min(len(text), end+reach)]
		left, right := byte('\n'), byte('\n')
		if at > 0 {
			left = text[at-1]
		}
		if len(after) > 0 {
			right = after[0]
		}
		isValue := strings.IndexByte(`'"=>`, left) >= 0 || bytes.HasSuffix(before, []byte(": ")) || bytes.HasSuffix(before, []byte("= "))
		switch {
		case strings.IndexByte("'\"`=:/>[ \t\n", left) < 0 && !bytes.HasSuffix(before, []byte(" -u")),
			strings.IndexByte("'\"`.;:?&<], \t\r\n", right) < 0, comment().Match(before[bytes.LastIndexByte(before, '\n')+1:]):
		case right == '.' || right == '`':
			if (right == '.' || bytes.HasPrefix(after, []byte("`."))) && tablePrefix().Match(before) {
				list = append(list, Mention{at, AsDatabase})
			}
		case userKey().Match(before):
			list = append(list, Mention{at, AsUser})
		case databaseKey().Match(before), connection().Match(before),
			isValue && strings.Contains(name, "_") && (aboutLogins().Match(before) || aboutLogins().Match(after)):
			list = append(list, Mention{at, AsDatabase})
		case isValue || left == '\n':
			list = append(list, Mention{at, Unknown})
		}
	}
}

// NamesDatabase reports whether a program or its settings name a database.
func NamesDatabase(text []byte, name string) bool {
	return slices.ContainsFunc(Mentions(text, name), func(m Mention) bool { return m.Role == AsDatabase })
}

// EachSetting calls visit for each text file of a user that may hold settings, with its path in the user's directory.
// It follows no links.
func EachSetting(ctx context.Context, t Tree, visit func(in *os.Root, name string, text []byte)) error {
	root, err := os.OpenRoot(t.Dir)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, top := range lists.Filter([]string{site.HomeName, site.RootName, site.SitesName}, t.IsDir) {
		err = errors.Join(err, archive.Walk(root, top, func(in *os.Root, dir string, e fs.DirEntry) error {
			switch name := path.Join(dir, e.Name()); {
			case strings.Count(name, "/") > searchDepth, notSettings().MatchString(e.Name()):
				return fs.SkipDir
			case e.Type().IsRegular() && !IsRecord(name):
				visit(in, name, ReadText(in, e.Name(), searchSize))
			}
			return ctx.Err()
		}))
	}
	return err
}
