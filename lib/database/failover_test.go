package database

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestFailover(t *testing.T) {
	withServer(t, map[string]func(fixture){"retire": testRetire, "writable": testWritable, "lead": testLead})
}

// testLead checks that only a server where root can log in gets the option file, which makes it read-only at boot.
func testLead(f fixture) {
	r := &Replica{server: &Server{own: true, socket: filepath.Join(f.TempDir(), "none")}, options: filepath.Join(f.TempDir(), "options")}
	f.fails(r.Lead(f.Context(), true), "not running")
	_, err := os.Stat(r.options)
	f.fails(err, "no such file")
	r.server = f.Server
	f.check(r.Lead(f.Context(), true))
	_, err = os.Stat(r.options)
	f.check(err)
}

func testWritable(f fixture) {
	f.check(f.checkWritable(f.Context()))
	f.admin("TRUNCATE mysql.iwx_probe; ALTER TABLE mysql.iwx_probe ADD CHECK (id = 0)")
	f.fails(f.checkWritable(f.Context()), "CONSTRAINT")
	f.admin("SET GLOBAL read_only = 1")
	defer f.admin("SET GLOBAL read_only = 0")
	_, err := (&Replica{server: f.Server}).FinishPromotion(f.Context()) // it must not overrule an administrator
	f.check(err)
	f.fails(f.checkWritable(f.Context()), "is read-only")
}

// testRetire checks that whatever the first copy will drop has a dump of its own, with its latest rows.
func testRetire(f fixture) {
	files := map[string]string{"shop": "shop.sql", "old/shop": "old%2Fshop.sql", "half": "half.sql"}
	for name := range files {
		f.admin("CREATE DATABASE ´" + name + "´; CREATE TABLE ´" + name + "´.t (x TEXT)")
	}
	f.admin(markBusy("half"))
	r, dir := &Replica{server: f.Server}, f.TempDir()
	for _, run := range []string{"first ", "second "} {
		for name := range files {
			f.admin("INSERT INTO ´" + name + "´.t VALUES ('" + run + name + "')")
		}
		f.check(r.Retire(f.Context(), dir))
		for name, file := range files {
			if dump, err := os.ReadFile(filepath.Join(dir, file)); !strings.Contains(string(dump), run+name) {
				f.Errorf("%s lacks the row %q: %v", file, run+name, err)
			}
		}
	}
	if foreign, _, err := r.classifyDatabases(f.Context()); foreign != nil || err != nil {
		f.Errorf("still in the way of a first copy: %q, %v", foreign, err)
	}
	f.expect("SELECT @@read_only + 0; SET GLOBAL read_only = 0", "1")
}
