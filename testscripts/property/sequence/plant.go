package sequence

import (
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"

	"iwx/lib/mail/mailserver"
	"iwx/lib/site"
)

// object is a table of a description, or any other object of JSON.
type object = map[string]any

// plant gives a site that is new in its account a secret in each of its places. If it is the only site, the account
// gets those of its own places too.
func (r *run) plant(s fact) {
	r.checkSecrets() // Planting would overwrite some of what the account may have inherited.

	alias := r.newSecret(s.user, inAlias) + ".example"
	domain := alias
	if !r.isTaken(s) && r.now[fact{s.user, "mail_domains", s.name, ""}] == "" && r.roll("own domain", 2) == 0 {
		domain = s.name
	}
	mailbox := "owner@" + domain
	databases := []string{r.now.get(s, "database")}
	description := object{"user": s.user, "sites": []object{r.siteSecrets(s, alias)}}
	maps.Copy(description, r.domainSecrets(s.user, domain, mailbox))
	crontab := r.now.get(accountOf(s.user), "crontab")
	isFirst := len(r.now.parts(s.user, "sites")) == 1
	if isFirst {
		databases = append(databases, s.user+"_"+r.word())
		maps.Copy(description, r.accountSecrets(s.user, databases))
		crontab += "@yearly echo " + r.newSecret(s.user, inCrontab) + "\n"
	}
	description["crontab"] = crontab + fmt.Sprintf("@yearly job-%s --file %s/data.txt\n", r.word(), r.now.root(s))
	text, err := json.Marshal(description)
	check(err)
	check(os.WriteFile("secrets.json", text, 0o600))

	r.commands = append(r.commands, fmt.Sprintf("# plant secrets in %s of %s, and in %s", s.name, s.user, domain))
	must("iwx-account apply secrets.json")
	must("echo TOKEN=%s | iwx-dns provider set ./provider %s --credentials -", r.newSecret(s.user, inProvider), domain)
	must("iwx-dns sign %[1]s; iwx-dns unsign --force %[1]s", domain) // The key stays, and no longer prevents a deletion.
	r.plantMessage(s.user, mailbox)
	r.plantFile(s.user, r.now.root(s)+"/secret.php", inDocumentRoot)
	r.plantFile(s.user, home(s.user)+"/"+r.applicationDir()+"/key", inApplication)
	if isFirst {
		r.plantFile(s.user, home(s.user)+"/home/.ssh/id_ed25519", inHome)
		r.plantFile(s.user, home(s.user)+"/home/dump.sql", inHome)
		r.look()
		r.fill(s, databases[1])
	}
	for _, name := range databases {
		r.plantRow(s.user, name)
	}
	r.look()
	if isFirst {
		r.planted = s.user
	}
}

func (r *run) applicationDir() string { return "home/app-" + r.word() }

// siteSecrets returns the description of a site with new secrets.
func (r *run) siteSecrets(s fact, alias string) object {
	program := object{"name": "queue", "command": []string{"echo", r.newSecret(s.user, inProgram)}, "stopped": true}
	return object{
		"domain":      s.name,
		"aliases":     append(r.now.list(s, "aliases"), alias),
		"certificate": r.newCertificate(s),
		"closed":      append(r.now.closedPatterns(s), "^/"+r.newSecret(s.user, inSettings)),
		"app_dirs":    []string{r.applicationDir()},
		"own_crontab": "@yearly echo " + r.newSecret(s.user, inOwnCrontab) + "\n",
		"programs":    []object{program},
	}
}

// accountSecrets returns the fields of an account with new secrets. It has the databases, and no site uses the last one.
func (r *run) accountSecrets(user string, databases []string) object {
	login := r.word() + "_app"
	hash := site.HashDatabasePassword(r.newDatabaseUser(user, login))
	grants := object{}
	for _, name := range databases {
		grants[name] = "SELECT"
	}
	public, _, err := ed25519.GenerateKey(nil)
	check(err)
	key, err := ssh.NewPublicKey(public)
	check(err)
	line := strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key)))
	r.addSecret(user, inAuthorizedKey, strings.Fields(line)[1])
	return object{
		"keys":           []string{line},
		"mail_grants":    []string{r.newSecret(user, inGrant) + ".example"},
		"password":       r.newHash(user, inPassword),
		"databases":      []object{{"name": databases[len(databases)-1]}},
		"database_users": []object{{"name": login, "hash": hash, "grants": grants}},
	}
}

// domainSecrets returns the zone and the mail of a domain, with new secrets. If the account has another mail domain, a
// mailbox in each forwards to the other and may send as it, so that there is something to undo when one changes hands.
func (r *run) domainSecrets(user, domain, name string) object {
	mailbox := object{
		"name":  name,
		"hash":  r.newHash(user, inMailPassword),
		"allow": []string{r.newSecret(user, inMailSettings) + "@friend.example"},
	}
	domains, addresses := []object{{"name": domain}}, []object{mailbox}
	if others := r.now.names(user, "mail_domains"); others != nil {
		other := r.pick(others...)
		deputy, office := "deputy-"+r.word()+"@"+other, "office-"+r.word()+"@"+other
		mailbox["forward"], mailbox["send_as"] = []string{office}, []string{office}
		domains = append(domains, object{"name": other})
		addresses = append(addresses,
			object{"name": office, "hash": r.newHash(user, inMailPassword)},
			object{"name": deputy, "hash": r.newHash(user, inMailPassword),
				"forward": []string{name}, "send_as": []string{"@" + domain}})
	}
	record := object{"name": "secret", "type": "TXT", "ttl": 3600, "data": []string{`"` + r.newSecret(user, inRecord) + `"`}}
	return object{
		"zones":        []object{{"name": domain, "sets": []object{record}}},
		"mail_domains": domains,
		"addresses":    addresses,
	}
}

// newDatabaseUser returns a password for a database user. Its hash is a new secret.
func (r *run) newDatabaseUser(user, name string) (password string) {
	password = "Pw-" + rand.Text()
	r.addSecret(user, inDatabaseUser, site.HashDatabasePassword(password)).login = databaseLogin{name, password}
	return password
}

// newHash returns the hash of an unknown password, whose salt is a new secret.
func (r *run) newHash(user string, at place) string {
	return "$6$" + r.newSecret(user, at) + "$" + strings.Repeat("x", 86)
}

// newCertificate returns a key and a certificate for every name that the site can get.
func (r *run) newCertificate(s fact) string {
	names := []string{"*.example", "*." + s.name}
	for _, domain := range r.domains() {
		names = append(names, "*."+domain)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(err)
	template := &x509.Certificate{DNSNames: names, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0)}
	template.Subject.CommonName = s.name
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	check(err)
	encoded, err := x509.MarshalPKCS8PrivateKey(key)
	check(err)
	text := string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encoded}))
	r.addSecret(s.user, inCertificate, lineOfKey(text))
	return text + string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}))
}

// lineOfKey returns the middle line of a key in PEM. The first and the last ones can be a part of the public key.
func lineOfKey(text string) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return lines[len(lines)/2]
}

// plantFile writes a new secret to a file of a user. Its mode leaves the protection to the directories that iwx has made.
func (r *run) plantFile(user, name string, at place) {
	uid := int(uidOf(user))
	dir := path.Dir(name)
	if _, err := os.Stat(dir); err != nil {
		check(os.Mkdir(dir, 0o755))
		check(os.Chown(dir, uid, uid))
	}
	check(os.WriteFile(name, []byte("<?php // "+r.newSecret(user, at)+"\n"), 0o644))
	check(os.Chown(name, uid, uid))
}

func (r *run) plantMessage(user, mailbox string) {
	dir, err := mailserver.MakeHome(context.Background(), os.Getenv("IWX_ROOT"), mailbox)
	check(err)
	must(`cd %s; mkdir -p Maildir/cur Maildir/new Maildir/tmp
		printf 'Subject: %s\n\nhello\n' >Maildir/new/1.%s; chown -R --reference=. .`,
		dir, r.newSecret(user, inMessage), r.word())
}

func (r *run) plantRow(user, database string) {
	text := r.newSecret(user, inRows)
	sql(fmt.Sprintf("USE %s; CREATE TABLE IF NOT EXISTS secret (v TEXT); INSERT secret VALUES ('%s');", database, text))
}

// checkPlanted fails unless a secret of each place was seen in an account. Otherwise a leak from there would go unnoticed.
func (r *run) checkPlanted(user string) {
	for _, at := range slices.Sorted(maps.Keys(places())) {
		found := slices.ContainsFunc(r.sightings, func(seen sighting) bool {
			return seen.where.user == user && seen.place == at && seen.owner == user
		})
		if !found {
			failf("the test cannot find a secret of %s that is a %s", user, at)
		}
	}
}
