package roundtrip

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"
)

// A layout is a way to arrange a site in its user's directory.
type layout struct {
	name         string
	docroot, app string
	served       string // the real document root
	link, target string // a link on the way to it
}

// site is a generated site. The generator knows what belongs to it without asking iwx.
type site struct {
	layout
	domain    string
	databases []string
}

// account is a generated user.
type account struct {
	*rand.Rand
	user, dir, mailbox string
	sites              []site
	databases          []string
}

// generate creates an account with one site of each layout.
func generate(seed uint64) *account {
	a := &account{Rand: rand.New(rand.NewPCG(seed, 0)), user: fmt.Sprint("u", seed)}
	a.dir = path.Join(os.Getenv("IWX_ROOT"), "srv/iwx/home", a.user)
	main, nested := pick(a, "public_html", "public_html/public"), pick(a, "public_html/blog", "public_html/more/blog")
	framework := pick(a, "sites/app", "public_html/app")
	for i, l := range []layout{
		{name: "main", docroot: main, app: "public_html", served: main},
		{name: "nested", docroot: nested, app: nested, served: nested},
		{name: "framework", docroot: framework + "/web", app: framework, served: framework + "/web"},
		{name: "linked", docroot: "public_html/live/public", app: "home/shop", served: "home/shop/releases/2/public",
			link: "public_html/live", target: "../home/shop/releases/2"},
	} {
		s := site{layout: l, domain: l.name + "." + a.user + ".example", databases: []string{a.user + "_" + l.name}}
		owner := "--owner"
		if i == 0 {
			owner = "--user"
		}
		run("iwx-site", "add", s.domain, owner, a.user, "--docroot", l.docroot)
		if a.IntN(2) == 0 {
			run("iwx-site", "edit", s.domain, "--database")
			s.databases[0] = strings.TrimSpace(run("iwx-site", "show", s.domain, "-H", "-o", "database"))
		} else {
			run("iwx-database", "add", s.domain, s.databases[0])
		}
		sql(fmt.Sprintf("CREATE TABLE %s.t SELECT %d AS n, 'Größe' AS t, x'00%x' AS b", s.databases[0], a.Int32(), a.bytes(20)))
		var more []string
		if i == 0 {
			more = []string{"_ids", "_empty"}
		} else if a.IntN(3) == 0 {
			more = []string{"_empty"}
		}
		for _, suffix := range more {
			s.databases = append(s.databases, s.databases[0]+suffix)
			run("iwx-database", "add", s.domain, s.databases[0]+suffix)
		}
		a.fill(l.app)
		a.fill(l.served)
		for n, name := range s.databases {
			setting := pick(a, "DB_DATABASE=%s\n", "<?php new PDO('mysql:host=localhost;dbname=%s');", `<?php mysqli_connect("localhost", "u", "p", "%s");`)
			a.write(fmt.Sprintf("%s/connection%d.php", l.app, n), fmt.Appendf(nil, setting, name), 0o640)
		}
		if l.link != "" {
			check(os.Symlink(l.target, a.path(l.link)))
		}
		a.sites, a.databases = append(a.sites, s), append(a.databases, s.databases...)
	}
	a.createBusyTables()
	sql(fmt.Sprintf(`CREATE TABLE %[2]s.parent (id INT PRIMARY KEY) SELECT 1 AS id;
		CREATE TABLE %[1]s.child (id INT, FOREIGN KEY (id) REFERENCES %[2]s.parent (id)) SELECT 1 AS id`, a.databases[0], a.databases[1]))
	a.fill("home/notes")
	uid := int(must(os.Stat(a.path("home"))).Sys().(*syscall.Stat_t).Uid)
	a.walk(func(name string, _ fs.FileInfo) {
		if strings.Contains(name, "/") {
			check(os.Lchown(a.path(name), uid, -1))
		}
	})

	if seed%2 == 1 { // The account has outgrown its disk, and was moved to one that backup.follow lists.
		moved := path.Join(os.Getenv("IWX_ROOT"), "mnt/big", a.user)
		check(os.Rename(a.dir, moved))
		check(os.Symlink(moved, a.dir))
	}

	a.mailbox = "ann@" + a.sites[0].domain
	run("iwx-mail", "domain", "add", "--yes", a.sites[0].domain)
	feed("mail-secret\n", "iwx-mail", "add", a.mailbox)
	a.awaitMailbox()
	for range 1 + a.IntN(3) {
		doveadm(fmt.Sprintf("Subject: %d\n\nGr\xfc\xdfe %x\n", a.Int32(), a.bytes(30)), "save", "-u", a.mailbox)
	}
	return a
}

func pick[T any](a *account, choices ...T) T { return choices[a.IntN(len(choices))] }

func (a *account) path(name string) string { return path.Join(a.dir, name) }

// bytes returns up to most random bytes.
func (a *account) bytes(most int) []byte {
	data := make([]byte, a.IntN(most+1))
	for i := range data {
		data[i] = byte(a.Int32())
	}
	return data
}

func (a *account) write(name string, data []byte, mode fs.FileMode) {
	check(os.MkdirAll(path.Dir(a.path(name)), 0o755))
	check(os.WriteFile(a.path(name), data, mode))
	check(os.Chmod(a.path(name), mode))
}

// fill adds files, directories and links with odd names and modes to a directory.
func (a *account) fill(dir string) {
	odd := func() string {
		return pick(a, "a b", "-rf", "Größe", "latin\xe9", "line\nbreak", `back\slash`, "[*?]", ".hidden", "it's", strings.Repeat("long", 50)) + fmt.Sprint(a.Int32())
	}
	for range 3 + a.IntN(4) {
		name := path.Join(dir, pick(a, "", odd()), odd())
		a.write(name, a.bytes(pick(a, 0, 100, 100_000)), pick[fs.FileMode](a, 0o644, 0o600, 0o444, 0o755, 0o666, 0o400, 0))
		switch other := a.path(path.Join(path.Dir(name), odd())); a.IntN(4) {
		case 0: // older versions of restic cannot store a target that is not UTF-8
			check(os.Symlink(strings.ToValidUTF8(pick(a, path.Base(name), "missing"), ""), other))
		case 1:
			check(os.Link(a.path(name), other))
		case 2:
			check(os.Mkdir(other, 0o700))
			check(os.Chmod(other, pick[fs.FileMode](a, 0o700, 0o555, 0o777, 0o711)))
		}
	}
}

// walk visits the customer's files.
func (a *account) walk(visit func(name string, info fs.FileInfo)) {
	for _, top := range []string{"home", "public_html", "sites"} {
		check(filepath.Walk(a.path(top), func(name string, info fs.FileInfo, err error) error {
			if err == nil {
				visit(strings.TrimPrefix(name, a.dir+"/"), info)
			} else if !os.IsNotExist(err) {
				return err
			}
			return nil
		}))
	}
}

// owner returns the domain of the site that an item of a state belongs to, or "".
func (a *account) owner(item string) (domain string) {
	for _, s := range a.sites { // the outermost comes first
		if strings.HasPrefix(item+"/", s.app+"/") || item == s.link {
			domain = s.domain
		}
		for _, name := range s.databases {
			if item == "database "+name {
				domain = s.domain
			}
		}
	}
	return domain
}

// damage changes the files and databases of every site. The victim also loses the clues to what belongs to it.
func (a *account) damage(victim site) {
	a.walk(func(name string, info fs.FileInfo) {
		switch {
		case !info.Mode().IsRegular() || path.Dir(name) == "home":
		case strings.HasPrefix(path.Base(name), "connection"):
			if a.owner(name) == victim.domain {
				a.write(name, []byte("DB_DATABASE="+pick(a, a.databases...)), 0o666)
			}
		case a.IntN(3) == 0:
			check(os.Remove(a.path(name)))
		case a.IntN(2) == 0:
			a.write(name, a.bytes(50), 0o777)
		}
	})
	for _, s := range a.sites {
		a.fill(s.app)
		a.fill(s.served)
		check(os.Chmod(a.path(s.app), 0o777))
		sql("UPDATE " + s.databases[0] + ".t SET n = n DIV 2")
	}
	for _, name := range a.databases {
		sql(fmt.Sprintf("CREATE TABLE %s.loot%d (n INT)", name, a.Int32()))
	}
	if victim.link != "" {
		check(os.Remove(a.path(victim.link)))
		check(os.Symlink("../home/notes", a.path(victim.link)))
	}
	if victim.name != "main" && a.IntN(3) == 0 {
		check(os.RemoveAll(a.path(victim.app)))
	}
}
