package mailserver

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// UserFilter is what the Sieve script that a user has activated can send, as far as its text shows.
type UserFilter struct {
	Vacation  bool
	Redirects []string // addresses, sorted
}

var sieveToken = input.Pattern(`(?is)"(?:[^"\\]|\\.)*"|#[^\n]*|/\*.*?\*/|text:.*?\n\.\r?\n|\w+|[{};]`)

func activeScript(root, account string) string {
	return filepath.Join(home(root, account), ".dovecot.sieve")
}

// ReadUserFilter reads an account's active script. It skips the rules that webmail has turned off with "if false".
func ReadUserFilter(root, account string) (f UserFilter) {
	script, _ := atomicfile.ReadText(activeScript(root, account))
	var statement []string
	skipped := 0 // open braces of such a rule
	for _, token := range sieveToken().FindAllString(script, -1) {
		switch words := strings.ToLower(strings.Join(statement[:min(len(statement), 2)], " ")); {
		case token[0] == '#' || token[0] == '/':
			continue
		case !strings.Contains("{};", token):
			statement = append(statement, token)
			continue
		case token == "{" && (skipped > 0 || words == "if false"):
			skipped++
		case token == "}" && skipped > 0:
			skipped--
		case skipped > 0:
		case strings.HasPrefix(words, "vacation "):
			f.Vacation = true
		case strings.HasPrefix(words, "redirect "):
			f.Redirects = append(f.Redirects, strings.Trim(statement[len(statement)-1], `"`))
		}
		statement = nil
	}
	f.Redirects = lists.Unique(f.Redirects)
	return f
}

// DisableUserFilter deactivates an account's script, which its user can activate again. Repeating it is safe.
func DisableUserFilter(root, account string) error {
	path := activeScript(root, account)
	switch info, err := os.Lstat(path); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err == nil && info.Mode().IsRegular(): // ManageSieve makes a link instead, so this is the only copy.
		return os.Rename(path, path+".disabled")
	}
	return os.Remove(path)
}
