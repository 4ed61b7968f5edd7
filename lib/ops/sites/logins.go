package sites

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

var (
	// generatedPassword matches the results of site.GeneratedPassword. Nothing else looks like them.
	generatedPassword = input.Pattern(`\bIwx-[0-9a-f]{40}\b`)
	// setsPassword matches a setting that gives a password as text.
	setsPassword = input.Pattern(`(?im)pass(word|wd)?['"\]]*\s*(=>|[=:,>])\s*(['"][^'"\n]|[^\s'"$(]+\s*(<|$))|mysql://\w+:[^@\s]+@`)
	// settingValue matches the values in a file, among which a password may be.
	settingValue = input.Pattern(`'([^'\n]*)'|"([^"\n]*)"|[=:>] *([^\s'"@<:]+)`)
)

// checkLogins makes sure that the applications of a site's user can log in to their databases, after a password
// has changed or their files were rolled back. It replaces the outdated passwords that iwx has generated, and warns of
// files with other wrong ones. It only warns of errors too.
func checkLogins(ctx context.Context, server *local.Server, s *site.Site) {
	list, err := OfUser(ctx, server, s)
	if err == nil && site.AllDatabases(list) != nil {
		err = updateApplications(ctx, server, list)
	}
	if err != nil {
		server.Warnf("cannot check the database passwords in the files of %s: %s", s.Domain, fault.Message(err))
	}
}

func updateApplications(ctx context.Context, here *local.Server, list []*site.Site) error {
	s, all := list[0], site.AllDatabases(list)
	server, err := database.Open(ctx, here)
	if err != nil {
		return err
	}
	hashes, err := server.Hashes(ctx, slices.Collect(maps.Keys(database.Accounts(all))))
	if err != nil {
		return err
	}
	valid := slices.Collect(maps.Values(hashes))
	works := func(password []byte) bool {
		return slices.ContainsFunc(valid, func(hash string) bool { return site.MatchesDatabaseHash(hash, string(password)) }) ||
			slices.ContainsFunc(all, func(of *site.Database) bool { return hashes[of.Name] == "" && server.Password(of) == string(password) })
	}
	namesHost := regexp.MustCompile(`\b(localhost|127\.0\.0\.1|` + regexp.QuoteMeta(server.Name) + `)\b`) // The login may be for another cluster.
	var updated, wrong, exposed, remedies []string
	tree := ownership.Live(here.Root, s)
	public, err := ownership.FindPublic(ctx, tree, list)
	if err != nil {
		return err
	}
	err = ownership.EachSetting(ctx, tree, func(in *os.Root, name string, text []byte) {
		named := lists.Filter(all, func(of *site.Database) bool { return ownership.NamesDatabase(text, of.Name) })
		if named == nil || bytes.Contains(text, []byte(database.LoginMark)) {
			return
		}
		stale := slices.DeleteFunc(generatedPassword().FindAll(text, -1), works)
		switch password := []byte(server.Password(named[0])); {
		case slices.ContainsFunc(stale, func(old []byte) bool { return public.Reveals(name, text, old) }):
			exposed = append(exposed, filepath.Join(tree.Dir, name))
		case len(stale) > 0 && len(named) == 1 && len(password) == len(stale[0]) && works(password) && namesHost.Match(text) &&
			Overwrite(in, path.Base(name), text, generatedPassword().ReplaceAllFunc(text, func(old []byte) []byte {
				return map[bool][]byte{true: old, false: password}[works(old)]
			})) == nil:
			updated = append(updated, filepath.Join(tree.Dir, name))
		case len(stale) > 0, setsPassword().Match(text) && !slices.ContainsFunc(settingValue().FindAllSubmatch(text, -1), func(m [][]byte) bool { return works(slices.Concat(m[1:]...)) }):
			wrong = append(wrong, filepath.Join(tree.Dir, name))
			remedies = lists.AppendNew(remedies, remedyFor(here, named[0], text, works(password)))
		}
	})
	reportUpdated(here, updated)
	if exposed != nil {
		here.Warnf("visitors may be able to download these files, so they keep their outdated database password: %s", human.JoinAtMost(exposed, 10))
		here.Hint("delete them, or move them out of the document root; then run: iwx-database add " + s.Domain + " " + all[0].Name)
	}
	if wrong != nil {
		here.Warnf("the database password in these files is not the current one: %s", human.JoinAtMost(wrong, 10))
		here.Hint(strings.Join(remedies, "\n"))
	}
	return err
}

// remedyFor says how to repair the login to a database in a file with this text. isKnown says whether the database's own
// account still has the password that iwx has given it.
func remedyFor(here *local.Server, of *site.Database, text []byte, isKnown bool) string {
	const set = "enter the current one there, or set the one that they have: "
	for _, u := range of.Site.DatabaseUsers {
		if (u.Name == of.Name || u.Grants[of.Name] != "") && ownership.Mentions(text, u.Name) != nil {
			return set + "iwx-database user password " + of.Site.Domain + " " + u.Name
		}
	}
	if isKnown {
		return "copy it from " + filepath.Join("/", here.Root, database.LoginFile(of))
	}
	return set + "iwx-database user add " + of.Site.Domain + " " + of.Name + " --grant " + of.Name
}

// Overwrite replaces the content old of a customer's file in place, so that all else about the file stays. in is its
// directory.
func Overwrite(in *os.Root, name string, old, text []byte) error {
	f, err := in.OpenFile(name, os.O_WRONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if st := info.Sys().(*syscall.Stat_t); !info.Mode().IsRegular() || st.Nlink > 1 || info.Size() != int64(len(old)) {
		return errors.New("it has another name, which may be public or another user's, or it has changed")
	}
	if len(text) > len(old) { // The file grows first, so that a full disk or quota leaves it intact.
		if _, err := f.WriteAt(text[len(old):], info.Size()); err != nil {
			return errors.Join(err, f.Truncate(info.Size()))
		}
	}
	if _, err := f.WriteAt(text, 0); err != nil {
		return err
	}
	return errors.Join(f.Truncate(int64(len(text))), f.Sync())
}
