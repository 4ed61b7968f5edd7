// Package roundtrip is the property test of export, import, clone and rollback. It generates an account from a seed
// on the manager at $IWX_ROOT, runs the tools on it, and compares what the file system, MariaDB and Dovecot report.
package roundtrip

import (
	"archive/tar"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"log"
	"maps"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Main tests the account of each seed. It ends the process at the first failure.
func Main(seeds []string) {
	for _, seed := range seeds {
		log.SetPrefix("seed " + seed + ": ")
		a := generate(must(strconv.ParseUint(seed, 10, 32)))
		original := a.state()
		a.whileBusy(func() {
			for _, s := range a.sites {
				a.exportOne(s, original)
			}
			run("iwx-site", "clone", pick(a, a.sites...).domain, "copy"+seed+".example")
		})
		compare("after exports and a clone", a.state(), original)
		a.rollBack(original)
		a.move(original)
		fmt.Println("seed", seed, "passed")
	}
}

// exportOne checks that the archive of a site has everything of that site, and nothing of the others.
func (a *account) exportOne(s site, original state) {
	has := map[string]bool{}
	for r := tar.NewReader(strings.NewReader(run("iwx-site", "export", s.domain, "--to", "-"))); ; {
		h, err := r.Next()
		if err == io.EOF {
			break
		}
		check(err)
		has[strings.NewReplacer("files/", "", "databases/", "database ", ".sql", "").Replace(path.Clean(h.Name))] = true
	}
	for item := range original {
		above := strings.HasPrefix(s.docroot, item+"/")
		if owner := a.owner(item); owner != "" && !above && has[item] != (owner == s.domain) {
			log.Fatalf("%q belongs to %s; in the archive of %s: %t", item, owner, s.domain, has[item])
		}
	}
}

// rollBack checks that the rollback of a site restores that site alone, and that of the account everything.
func (a *account) rollBack(original state) {
	a.whileBusy(func() { run("iwx-backup", "create") })
	for _, i := range a.Perm(len(a.sites))[:2] {
		s := a.sites[i]
		a.damage(s)
		want := a.state()
		maps.DeleteFunc(want, func(item, _ string) bool { return a.owner(item) == s.domain })
		for item, value := range original {
			if a.owner(item) == s.domain {
				want[item] = value
			}
		}
		run("iwx-backup", "restore", s.domain, "--replace")
		compare("after the rollback of "+s.domain, a.state(), want)
	}
	run("iwx-backup", "restore", pick(a, a.sites...).domain, "--account", "--replace")
	compare("after the rollback of the account", a.state(), original)
}

// move checks that the account is the same after export, deletion and import, through a file and through pipes.
func (a *account) move(original state) {
	file := a.user + pick(a, ".tar", ".tar.gz", ".tar.zst")
	for _, way := range [][2]string{{file, file}, {"-", "/dev/stdin"}} {
		var piped string
		a.whileBusy(func() { piped = run("iwx-site", "export", "--user", a.user, "--to", way[0]) })
		command := []string{"delete", "--purge", "--yes"}
		for _, s := range a.sites {
			command = append(command, s.domain)
		}
		run("iwx-site", command...)
		run("iwx-mail", "domain", "delete", "--yes", a.sites[0].domain)
		check(os.RemoveAll(path.Join(os.Getenv("IWX_ROOT"), "srv/iwx-mail", a.sites[0].domain)))
		feed(piped, "iwx-site", "import", "--yes", "--archive", way[1])
		a.awaitMailbox()
		compare("after the import from "+way[1], a.state(), original)
	}
}

// A state describes each file and database of an account, its mail and its settings.
type state map[string]string

func (a *account) state() state {
	s := state{}
	uid := must(os.Stat(a.path("home"))).Sys().(*syscall.Stat_t).Uid
	a.walk(func(name string, info fs.FileInfo) {
		var data []byte
		if info.Mode().IsRegular() {
			data = must(os.ReadFile(a.path(name)))
		}
		if path.Dir(name) == "home" { // the comments in a login file name any one of the sites
			data = regexp.MustCompile(`(?m)^//.*`).ReplaceAll(data, nil)
		}
		target, _ := os.Readlink(a.path(name))
		s[name] = fmt.Sprintf("%s owned=%t %.8x %s", info.Mode(), info.Sys().(*syscall.Stat_t).Uid == uid, sha256.Sum256(data), target)
	})
	dump := append(socket(), "--compact", "--hex-blob")
	for _, table := range busyTables {
		dump = append(dump, "--ignore-table="+a.databases[0]+"."+table)
	}
	for _, name := range a.databases {
		s["database "+name] = "dump: " + run("mariadb-dump", append(dump, name)...)
	}
	s["database "+a.databases[0]] += "balance: " + a.balance()
	s["mail"] = doveadm("", "fetch", "-u", a.mailbox, "mailbox uid text", "all")
	for line := range strings.Lines(run("iwx-site", "list", "-H", "-o", "user,domain,state,docroot,database")) {
		if strings.HasPrefix(line, a.user+"\t") {
			s["sites of the user"] += line
		}
	}
	return s
}

func compare(when string, got, want state) {
	all := maps.Clone(got)
	maps.Copy(all, want)
	for _, item := range slices.Sorted(maps.Keys(all)) {
		if got[item] != want[item] {
			log.Printf("%q: got %q, want %q", item, got[item], want[item])
		}
	}
	if !maps.Equal(got, want) {
		log.Fatalf("the account differs %s", when)
	}
}

// awaitMailbox waits until Dovecot knows the account's address.
func (a *account) awaitMailbox() {
	deadline := time.Now().Add(must(time.ParseDuration(os.Getenv("WAIT"))))
	for poll := time.Tick(50 * time.Millisecond); exec.Command("doveadm", "-c", dovecotConfig(), "user", a.mailbox).Run() != nil; {
		if (<-poll).After(deadline) {
			log.Fatalf("Dovecot does not know %s", a.mailbox)
		}
	}
}

func dovecotConfig() string { return path.Join(os.Getenv("IWX_ROOT"), "etc/dovecot/dovecot.conf") }

func doveadm(input string, args ...string) string {
	return feed(input, "doveadm", append([]string{"-c", dovecotConfig()}, args...)...)
}

func socket() []string {
	return []string{"--no-defaults", "--skip-ssl", "--default-character-set=utf8mb4", "--socket=" + path.Join(os.Getenv("IWX_ROOT"), "run/mysqld/mysqld.sock")}
}

func sql(statement string) { feed(statement, "mariadb", socket()...) }

func run(program string, args ...string) string { return feed("", program, args...) }

// feed runs a program between two pipes, and returns its output.
func feed(input, program string, args ...string) string {
	cmd := exec.Command(program, args...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), os.Stderr
	out, err := cmd.Output()
	if err != nil {
		log.Fatalf("%s: %v", cmd, err)
	}
	return string(out)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
