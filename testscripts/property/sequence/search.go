package sequence

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"iwx/lib/dns"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

// search returns where each account has secrets, and where it can get at them.
func (r *run) search() []sighting {
	texts := maps.Clone(r.now)
	maps.Copy(texts, r.undescribed())
	r.learnSecrets(texts)
	maps.Copy(texts, r.serverEntries())
	maps.Copy(texts, r.rows())

	sightings := r.searchFiles()
	for where, text := range texts {
		text += " " + where.name + " " + where.field
		for _, s := range r.secrets {
			if strings.Contains(text, s.text) {
				sightings = append(sightings, sighting{s, where})
			}
		}
	}
	return sightings
}

// learnSecrets adds the secrets that iwx has generated. Each belongs to the first account that is seen with it.
func (r *run) learnSecrets(w world) {
	for f, value := range w {
		switch {
		case f.kind == "databases" && f.field == "password":
			s := r.addSecret(f.user, inDatabaseLogin, value)
			s.login = cmp.Or(s.login, databaseLogin{f.name, value})
		case f.field == "dkim_key":
			r.addSecret(f.user, inDKIMKey, lineOfKey(value))
		case f.field == "private_key":
			r.addSecret(f.user, inZoneKey, value)
		}
	}
}

// undescribed returns the DNSSEC keys and the provider logins, which no description has.
func (r *run) undescribed() world {
	db, err := testenv.OpenState(host.At(os.Getenv("IWX_ROOT")).State)
	check(err)
	defer db.Close()
	w := world{}
	for _, f := range r.now.parts("", "dns_providers") {
		var login string
		check(db.QueryRow("SELECT provider FROM dns_provider WHERE zone = ?", f.name).Scan(&login))
		w[fact{f.user, f.kind, f.name, "login"}] = login
	}
	for _, f := range r.now.parts("", "dnssec_keys") {
		var text []byte
		check(db.QueryRow("SELECT key FROM zone_key WHERE zone = ?", f.name).Scan(&text))
		var key dns.SigningKey
		check(json.Unmarshal(text, &key))
		_, private, _ := strings.Cut(key.Private, "PrivateKey: ")
		w[fact{f.user, f.kind, f.name, "private_key"}] = strings.TrimSpace(private)
	}
	return w
}

// serverEntries returns what decides who can log in to each account and its mailboxes.
func (r *run) serverEntries() world {
	root := os.Getenv("IWX_ROOT")
	lineOf := func(name, file string) string {
		text, _ := os.ReadFile(file) // Without the file, nobody logs in.
		_, rest, _ := strings.Cut("\n"+string(text), "\n"+name+":")
		line, _, _ := strings.Cut(rest, "\n")
		return line
	}
	w := world{}
	for _, user := range r.now.names("", "account") {
		keys, _ := os.ReadFile(root + "/etc/ssh/iwx-keys/" + user)
		w[fact{user, serverEntry, user, "sshd"}] = string(keys)
		w[fact{user, serverEntry, user, "shadow"}] = lineOf(user, root+"/etc/shadow")
	}
	for _, f := range r.now.parts("", "addresses") {
		w[fact{f.user, serverEntry, f.name, "dovecot"}] = lineOf(f.name, mailserver.PlacesAt(root).Accounts())
	}
	return w
}

// rows returns the secret rows of each account's databases, and of those that its passwords open. It fails if these
// belong to another account.
func (r *run) rows() world {
	var queries strings.Builder
	for name := range strings.FieldsSeq(sql("SELECT table_schema FROM information_schema.tables WHERE table_name = 'secret'")) {
		fmt.Fprintf(&queries, "SELECT '%s', GROUP_CONCAT(v) FROM `%[1]s`.secret;\n", name)
	}
	content := map[string]string{}
	for line := range strings.Lines(sql(queries.String())) {
		name, values, _ := strings.Cut(line, "\t")
		content[name] = values
	}

	w, owners := world{}, map[string]string{}
	for _, d := range r.now.parts("", "databases") {
		w[fact{d.user, d.kind, d.name, "rows"}] = content[d.name]
		owners[d.name] = d.user
	}
	r.forgetChangedLogins()
	for _, s := range r.secrets {
		for _, name := range r.opens(s.login) {
			for customer := range s.holders {
				if owners[name] != "" && owners[name] != customer {
					failf("%s can log in as %s to database %s of %s", customer, s.login.name, name, owners[name])
				}
				w[fact{customer, openedRows, name, s.login.name}] = content[name]
			}
		}
	}
	return w
}

type databaseLogin struct{ name, password string }

// forgetChangedLogins empties the cache of opens if the server's logins, privileges or databases have changed.
func (r *run) forgetChangedLogins() {
	privileges := sql("SELECT * FROM mysql.global_priv; SELECT * FROM mysql.db; SELECT * FROM mysql.tables_priv; SHOW DATABASES;")
	if privileges != r.privileges {
		r.privileges, r.opened = privileges, map[databaseLogin][]string{}
	}
}

// opens logs in as a site would, and returns the databases that it then sees. There are none if the login fails.
func (r *run) opens(login databaseLogin) []string {
	names, known := r.opened[login]
	if known || login.name == "" {
		return names
	}
	out, _ := exec.Command("mariadb", "--no-defaults", "--skip-ssl", "--host="+os.Getenv("BLOCK")+"60",
		"--user="+login.name, "--password="+login.password, "-N", "-e", "SHOW DATABASES").Output()
	r.opened[login] = strings.Fields(string(out))
	return r.opened[login]
}

// searchFiles returns the secrets in each account's directory and mailboxes, and in all other files that its user can read
// once every customer has loosened every mode that they can.
func (r *run) searchFiles() []sighting {
	root := os.Getenv("IWX_ROOT")
	dirs := []string{root + "/etc", root + "/var", root + "/run", root + "/spool", root + "/srv/iwx/", root + mailserver.Mailboxes}
	found := r.grep(dirs...)
	restoreModes := loosenModes(dirs)
	defer restoreModes()
	var sightings []sighting
	add := func(where fact, secrets []*secret) {
		for _, s := range secrets {
			if where.kind != foreignFile || !s.isPublic() {
				sightings = append(sightings, sighting{s, where})
			}
		}
	}
	for _, address := range r.now.parts("", "addresses") {
		for name, secrets := range found {
			if host.Within(name, root+mailserver.Mailbox(address.name)) {
				add(fact{address.user, address.kind, address.name, "messages"}, secrets)
			}
		}
	}
	for _, user := range r.now.usersWithSites() {
		var others []string
		for name, secrets := range found {
			if host.Within(name, home(user)) {
				add(fact{user, ownFile, name, ""}, secrets)
			} else {
				others = append(others, name)
			}
		}
		for _, name := range readable(uidOf(user), others) {
			add(fact{user, foreignFile, name, ""}, found[name])
		}
	}
	return sightings
}

// grep returns the secrets in the files below some directories, which need not exist.
func (r *run) grep(dirs ...string) map[string][]*secret {
	cmd := exec.Command("grep", append([]string{"-raosZF", "-f", "-"}, dirs...)...)
	cmd.Env = []string{"LC_ALL=C"}
	cmd.Stdin = strings.NewReader(strings.Join(slices.Collect(maps.Keys(r.secrets)), "\n"))
	out, _ := cmd.Output() // Files come and go. If grep finds nothing at all, checkPlanted fails.
	found := map[string][]*secret{}
	for line := range strings.Lines(string(out)) {
		name, text, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\x00")
		if !slices.Contains(found[name], r.secrets[text]) {
			found[name] = append(found[name], r.secrets[text])
		}
	}
	return found
}

// readable returns those of the files that a user can read.
func readable(uid uint32, files []string) []string {
	cmd := exec.Command("sh", append([]string{"-c", `for file; do test ! -r "$file" || echo "$file"; done`, "sh"}, files...)...)
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
	out, err := cmd.Output()
	check(err)
	return strings.FieldsFunc(string(out), func(c rune) bool { return c == '\n' })
}

func uidOf(user string) uint32 {
	info, err := os.Stat(home(user) + "/home")
	check(err)
	return info.Sys().(*syscall.Stat_t).Uid
}
