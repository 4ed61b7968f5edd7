package migrate

import (
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"iwx/lib/ops/sites/appurl"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site/account"
	"iwx/lib/site/webconf"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// This file keeps the passwords that visitors need for a site whose files a clone replaces.

const htaccess = ".htaccess"

// keepPasswords gives the staged files the target's password files, and its access rules for each directory that has a
// password. A password for the whole source does not come along, since that is how a draft is hidden.
func (r *run) keepPasswords(t *target, staged ownership.Tree) error {
	from, _ := t.live.Resolve(t.site.RelativeRoot())
	to, _ := staged.Resolve(staged.Site.RelativeRoot())
	if t.files == nil || from == "" || to == "" {
		return nil
	}
	files, err := os.OpenRoot(staged.Dir)
	if err != nil {
		return err
	}
	defer files.Close()
	own, _, _ := account.Overview(path.Join(t.live.Dir, from)) // After an error, the comparison of answers finds what is lost.
	unveils := false
	for _, name := range lists.AppendNew(slices.Sorted(maps.Keys(own)), htaccess) {
		stagedName := path.Join(to, name)
		if path.Base(name) != htaccess || !t.owns(path.Join(from, name)) || !staged.IsDir(path.Dir(stagedName)) {
			continue
		}
		if err := t.keepPasswordFiles(staged, own[name]); err != nil {
			return err
		}
		ours := splitAccess(own[name])
		theirs := splitAccess(string(ownership.ReadText(files, stagedName, appurl.MaxFile)))
		switch {
		case ours.asksForPassword():
			t.protected = append(t.protected, path.Join("/", path.Dir(name)))
		case name == htaccess && theirs.asksForPassword():
			unveils = true
			r.Skip("%s does not get the password that protects all of %s", t.site.Domain, r.original.Domain)
		default:
			continue
		}
		if ours.access == theirs.access {
			continue
		}
		if err := writeRules(files, stagedName, theirs.with(ours)); err != nil {
			return err
		}
	}
	arriving, _, _ := account.Overview(path.Join(staged.Dir, to))
	t.keepsAllRules = own != nil && maps.Equal(own, arriving)
	if unveils { // The source answers every request with 401, so only its rules can tell.
		t.lostRule = findLostRule(own, arriving, func(dir string) bool { return staged.IsDir(path.Join(to, dir)) })
	}
	return nil
}

// findLostRule describes a rule that protects something in the first set of .htaccess files and is not in the second, or
// returns "". stays reports whether a directory will still exist.
func findLostRule(own, arriving map[string]string, stays func(dir string) bool) string {
	kept := webconf.Rules(arriving)
	for _, rule := range webconf.Rules(own) {
		isSame := func(other webconf.Rule) bool {
			return other.File == rule.File && other.Text == rule.Text && other.Scope == rule.Scope
		}
		if stays(path.Dir(rule.File)) && !slices.ContainsFunc(kept, isSame) {
			return rule.String()
		}
	}
	return ""
}

// writeRules replaces a staged .htaccess, which may be a link to one that other directories use too.
func writeRules(files *os.Root, name, text string) error {
	if err := files.RemoveAll(name); err != nil {
		return err
	}
	if err := files.WriteFile(name, []byte(text), 0o644); err != nil {
		return err
	}
	return files.Chmod(name, 0o644)
}

// keepPasswordFiles stages the target's versions of the password files that one of its .htaccess files names.
func (t *target) keepPasswordFiles(staged ownership.Tree, rules string) error {
	for _, named := range ownership.PasswordFiles([]byte(rules)) {
		name, _ := t.live.Resolve(named)
		text := t.read(name)
		if text == nil || !t.owns(name) {
			continue
		}
		if err := t.stageOwn(staged, name, text); err != nil {
			return err
		}
	}
	return nil
}

var (
	// accessLine matches a directive that decides who may enter a directory, or the tag of a section that groups those.
	accessLine = input.Pattern(`(?i)^(Auth\w+|Require|Satisfy|Order|Allow|Deny)\s|^</?(Require\w+|Limit\w*|If\w*|Else\w*)\b`)
	needsLogin = input.Pattern(`(?im)^\s*Require\s+(valid-user|user|group)\b`)
	loginSetup = input.Pattern(`(?im)^[ \t]*Auth\w+\s.*\n`)
)

// directoryRules is a .htaccess in two parts.
type directoryRules struct {
	access string // decides who may enter the whole directory
	rest   string
}

// splitAccess divides a .htaccess. A section that has any other directives belongs to the rest as a whole.
func splitAccess(text string) (rules directoryRules) {
	var access, rest, statement strings.Builder
	depth, isAccess := 0, true
	for line := range strings.Lines(text) {
		statement.WriteString(strings.TrimSuffix(line, "\n") + "\n")
		line = strings.TrimSpace(line)
		switch {
		case line == "" || line[0] == '#':
			isAccess = isAccess && depth > 0
		case !accessLine().MatchString(line):
			isAccess = false
		}
		switch {
		case strings.HasPrefix(line, "</"):
			depth--
		case strings.HasPrefix(line, "<"):
			depth++
		}
		if depth > 0 {
			continue
		}
		if isAccess {
			access.WriteString(statement.String())
		} else {
			rest.WriteString(statement.String())
		}
		statement.Reset()
		depth, isAccess = 0, true
	}
	return directoryRules{access.String(), rest.String() + statement.String()}
}

func (rules directoryRules) asksForPassword() bool { return needsLogin().MatchString(rules.access) }

// with returns the text of the rules with the access rules of another directory.
func (rules directoryRules) with(other directoryRules) string {
	text := rules.rest
	if needsLogin().MatchString(rules.rest) && !loginSetup().MatchString(other.access) { // A Files section still needs these.
		text += strings.Join(loginSetup().FindAllString(rules.access, -1), "")
	}
	return text + other.access
}
