// Package cpmove generates cPanel account archives for tests and benchmarks, from the documented layout. The template
// account.txtar describes the account, with all the oddities that real ones have.
package cpmove

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha1"
	_ "embed"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"text/template"
	"time"

	"github.com/klauspost/compress/gzip"
	"github.com/rogpeppe/go-internal/txtar"
)

// The passwords of a generated account.
const (
	AccountPassword  = "account-secret"
	AnnPassword      = "ann-secret"   // of ann@DOMAIN, and of mailboxes that are not named here
	BobPassword      = "bob-secret"   // of bob@DOMAIN, who is suspended
	CarolPassword    = "carol-secret" // of carol@parked-DOMAIN
	DatabasePassword = "database-secret"
)

// OldAddress is the address of the old server.
const OldAddress = "198.51.100.7"

// Options describe the account.
type Options struct {
	User   string // "ann" by default
	Domain string // USER.example by default; the other domains are shop-DOMAIN, parked-DOMAIN and so on

	Simple    bool // only one site, database and mailbox
	Old       bool // with homedir.tar, and without a top directory
	Later     bool // a few days later: a changed page, a new row, a new message, and a file less
	Suspended bool
	Fault     string // a key of Faults

	WordPress string // a .tar.gz with one directory, which becomes public_html
	Dump      string // a file that becomes the dump of USER_wp
	Mdbox     string // a directory that becomes the mailbox of dave@DOMAIN
	Size      int64  // bytes of further data: 70% files, 25% mail, 5% rows
}

//go:embed account.txtar
var account string

// Faults returns the ways in which an archive can be bad, each with the entries that it adds or replaces.
func Faults() map[string]string {
	return map[string]string{
		"path":              "-- ../../escaped --\nx",
		"link":              "-- homedir/public_html/passwd link /etc/passwd --",
		"hard-link":         "-- homedir/shadow hard-link /etc/shadow --",
		"through":           "-- homedir/www/planted.php --\nx",
		"device":            "-- homedir/disk device --",
		"setuid":            "-- homedir/shell setuid --\nx",
		"huge":              "-- homedir/huge huge --",
		"truncated":         "",
		"docroot":           "-- userdata/{{.Domain}} --\ndocumentroot: /etc",
		"other-database":    "-- mysql/{{.User}}_wp.sql --\nCREATE TABLE own (a INT);\nUSE `victim`;\nCREATE TABLE planted (a INT);",
		"reserved-database": "-- mysql/mysql.sql --\nSELECT 1;",
		"reserved-login": "-- mysql.sql --\nGRANT USAGE ON *.* TO 'root'@'localhost' IDENTIFIED BY PASSWORD '{{native}}';\n" +
			"GRANT ALL PRIVILEGES ON `{{.User}}\\_wp`.* TO 'root'@'localhost';",
	}
}

// Write writes an uncompressed archive.
func Write(w io.Writer, o Options) error {
	o.User = cmp.Or(o.User, "ann")
	o.Domain = cmp.Or(o.Domain, o.User+".example")
	fault, known := Faults()[o.Fault]
	if !known && o.Fault != "" {
		return fmt.Errorf("unknown fault %q", o.Fault)
	}
	native := func() string {
		once := sha1.Sum([]byte(DatabasePassword))
		return fmt.Sprintf("*%X", sha1.Sum(once[:]))
	}
	t, err := template.New("").Funcs(template.FuncMap{
		"native": native, "address": func() string { return OldAddress }, "certificate": certificate, "dkimKey": dkimKey, "dkimRecord": dkimRecord,
	}).Parse(account + fault + "\n")
	if err != nil {
		return err
	}
	var text bytes.Buffer
	if err := t.Execute(&text, o); err != nil {
		return err
	}

	// As in cPanel's archives, the home comes last. A later file replaces an earlier one.
	files := txtar.Parse(text.Bytes()).Files
	var settings, home []txtar.File
	for i, f := range files {
		switch {
		case slices.ContainsFunc(files[i+1:], func(later txtar.File) bool { return later.Name == f.Name }):
		case strings.HasPrefix(f.Name, "homedir/"):
			home = append(home, f)
		default:
			settings = append(settings, f)
		}
	}
	g := &generator{Options: o, tar: tar.NewWriter(w), top: "cpmove-" + o.User + "/"}
	if o.Old {
		g.top = ""
	}
	g.add(settings)
	g.addRows()
	if o.Old {
		var nested bytes.Buffer
		inner := &generator{Options: o, tar: tar.NewWriter(&nested), strip: "homedir/"}
		inner.addHome(home)
		g.err = cmp.Or(g.err, inner.err, inner.tar.Close())
		g.file("homedir.tar", nested.Bytes())
	} else {
		g.addHome(home)
	}
	if o.Fault == "truncated" || o.Fault == "huge" {
		return nil
	}
	return cmp.Or(g.err, g.tar.Close())
}

type generator struct {
	Options
	tar        *tar.Writer
	top, strip string // added to and removed from each name
	err        error
}

func (g *generator) entry(h tar.Header, data []byte) {
	h.Name, h.Uname, h.Gname, h.Uid, h.Gid = g.top+strings.TrimPrefix(h.Name, g.strip), g.User, g.User, 1001, 1001
	h.Size, h.Mode, h.Format = cmp.Or(h.Size, int64(len(data))), cmp.Or(h.Mode, 0o644), tar.FormatGNU
	h.ModTime = cmp.Or(h.ModTime, time.Date(2025, 3, 1, 12, 0, 0, 0, time.UTC))
	if g.err == nil {
		g.err = g.tar.WriteHeader(&h)
	}
	if g.err == nil {
		_, g.err = g.tar.Write(data)
	}
}

func (g *generator) file(name string, data []byte) { g.entry(tar.Header{Name: name}, data) }

// add adds files of the template. A word after the name makes it a special one.
func (g *generator) add(files []txtar.File) {
	for _, f := range files {
		words := append(strings.Fields(f.Name), "", "")
		h := tar.Header{Name: strings.ReplaceAll(words[0], "␣", " ")}
		switch words[1] {
		case "directory":
			h.Typeflag, h.Mode, h.Name = tar.TypeDir, 0o750, h.Name+"/"
		case "link":
			h.Typeflag, h.Linkname = tar.TypeSymlink, words[2]
		case "hard-link":
			h.Typeflag, h.Linkname = tar.TypeLink, words[2]
		case "pipe":
			h.Typeflag = tar.TypeFifo
		case "device":
			h.Typeflag, h.Devmajor = tar.TypeBlock, 8
		case "setuid":
			h.Mode = 0o4755
		case "huge":
			h.Size = 3 << 40
		case "gzip":
			var b bytes.Buffer
			z := gzip.NewWriter(&b)
			z.Write(f.Data)
			z.Close()
			f.Data = b.Bytes()
		case "dump":
			if g.Dump != "" {
				dump, err := os.ReadFile(g.Dump)
				f.Data, g.err = slices.Concat(f.Data, dump), cmp.Or(g.err, err)
			}
		}
		if g.Later && strings.HasSuffix(h.Name, "/page.html") {
			h.ModTime = time.Date(2025, 3, 5, 12, 0, 0, 0, time.UTC)
		}
		g.entry(h, f.Data)
	}
}

func (g *generator) addHome(files []txtar.File) {
	if g.WordPress != "" {
		g.err = cmp.Or(g.err, g.addWordPress())
	}
	g.add(files)
	if g.Mdbox != "" {
		g.err = cmp.Or(g.err, g.addMdbox())
	}
	g.addBulk()
}

// Main is the command: it writes a compressed archive to the file that args name, and returns the exit code.
func Main(args []string, stderr io.Writer) int {
	var o Options
	flags := flag.NewFlagSet("cpmove [OPTION...] FILE.tar.gz", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.StringVar(&o.User, "user", "ann", "user name")
	flags.StringVar(&o.Domain, "domain", "", "main domain (default USER.example)")
	flags.BoolVar(&o.Simple, "simple", false, "only one site, database and mailbox")
	flags.BoolVar(&o.Old, "old", false, "old layout, with homedir.tar")
	flags.BoolVar(&o.Later, "later", false, "the same account a few days later")
	flags.BoolVar(&o.Suspended, "suspended", false, "suspend the account")
	flags.StringVar(&o.Fault, "fault", "", "make it a bad archive: "+strings.Join(slices.Sorted(maps.Keys(Faults())), ", "))
	flags.StringVar(&o.WordPress, "wordpress", "", "WordPress `archive` for public_html")
	flags.StringVar(&o.Dump, "dump", "", "dump `file` of its database")
	flags.StringVar(&o.Mdbox, "mdbox", "", "mdbox `directory` for dave@DOMAIN")
	flags.Int64Var(&o.Size, "size", 0, "`bytes` of further files, mail and rows")
	if flags.Parse(args) != nil {
		return 2
	}
	if flags.NArg() != 1 {
		flags.Usage()
		return 2
	}
	if err := WriteFile(flags.Arg(0), o); err != nil {
		fmt.Fprintln(stderr, "cpmove:", err)
		return 1
	}
	return 0
}

// WriteFile writes an archive that is compressed with gzip.
func WriteFile(name string, o Options) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	buffered := bufio.NewWriterSize(f, 1<<20)
	z, _ := gzip.NewWriterLevel(buffered, gzip.BestSpeed)
	return cmp.Or(Write(z, o), z.Close(), buffered.Flush(), f.Close())
}
