package sqldump

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/database"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

const oneTable = "CREATE TABLE t (x TEXT); INSERT INTO t VALUES (DATABASE())"

// dumpAll returns the errors of DumpAll, by database.
func (f fixture) dumpAll(sites ...*site.Database) map[string]error {
	f.Helper()
	outcomes, err := DumpAll(f.Context(), f.Server, sites)
	f.Check(err)
	failed := map[string]error{}
	for _, o := range outcomes {
		if o.Err != nil {
			failed[o.Database.Name] = o.Err
		}
	}
	return failed
}

func TestDump(t *testing.T) {
	t.Parallel()
	withServer(t, map[string]func(fixture){
		"a batch writes what single dumps do, and only if it has changed": func(f fixture) {
			sites := []*site.Database{f.site("a", oneTable), f.site("b", everything+"; DROP VIEW a, b; ALTER TABLE ´odd\\´ ENGINE=InnoDB"), f.site("c", oneTable)}
			if rest := dumpBatch(f.Context(), f.Server, sites, f.content(), nil); rest != nil {
				f.Fatalf("not dumped in a batch: %v", database.Names(rest))
			}
			long := time.Unix(1e9, 0)
			for _, of := range sites {
				f.Check(os.Chtimes(dumpPath(f.Server, of), long, long))
				f.Check(os.Chtimes(filepath.Dir(dumpPath(f.Server, of)), long, long))
				f.dump(of)
			}
			f.as(sites[2], "DELETE FROM t")
			f.dumpAll(sites...)
			for i, of := range sites {
				for _, name := range []string{dumpPath(f.Server, of), filepath.Dir(dumpPath(f.Server, of))} {
					if info, err := os.Stat(name); err != nil || info.ModTime().Equal(long) != (i < 2) {
						f.Errorf("%s: changed at %v, %v", name, info.ModTime(), err)
					}
				}
			}
			f.same(sites[2], f.dumpText(sites[2]))
		},

		"a stored program that looks like a dump stays in its own": func(f fixture) {
			sites := []*site.Database{f.site("first", oneTable+"; CREATE PROCEDURE p() SELECT '\n--\n-- Current Database: ´second´\n--\n\nUSE ´second´;\nmine'"), f.site("second", oneTable)}
			if failed := f.dumpAll(sites...); len(failed) > 0 {
				f.Fatal(failed)
			}
			if first, second := f.dumpText(sites[0]), f.dumpText(sites[1]); !strings.Contains(first, "mine") || strings.Contains(second, "mine") || strings.Contains(first, "('second')") {
				f.Errorf("%s\n%s", first, second)
			}
		},

		"a crashed table keeps its last dump, and stops nothing else": func(f fixture) {
			of := f.site("crashed", oneTable+`; CREATE TABLE log (x INT PRIMARY KEY) ENGINE=MyISAM; INSERT INTO log VALUES (1), (2);
				CREATE TRIGGER tr BEFORE INSERT ON log FOR EACH ROW SET NEW.x = 9; CREATE TABLE gone (x INT); CREATE VIEW v AS SELECT * FROM gone`)
			neighbour := f.site("neighbour", oneTable)
			f.dump(of)
			f.as(of, "UPDATE t SET x = 'later'; DROP TABLE gone")
			f.Admin("FLUSH TABLES")
			f.Check(os.Truncate(filepath.Join(f.Sandbox.Dir, "data/crashed/log.MYI"), 10))
			var dumps []string
			for range 3 {
				failed := f.dumpAll(of, neighbour)
				f.Fails(failed["crashed"], "unreadable tables, so their dump is out of date: log: ")
				f.Check(failed["neighbour"])
				dumps = append(dumps, f.dumpText(of))
			}
			if len(slices.Compact(dumps)) != 1 {
				f.Error("the dump changes although the database does not")
			}
			f.dumpText(neighbour)
			p, err := f.tryRestore(of, dumps[0], Request{Replace: true, Tables: []string{"log"}})
			f.Check(err)
			f.Expect("USE crashed; INSERT INTO log VALUES (3); SELECT * FROM log; SELECT * FROM t", "1|2|9|later")
			if !strings.Contains(strings.Join(p.Warnings, ""), `table "log" was unreadable`) {
				f.Errorf("warnings: %q", p.Warnings)
			}
			p, err = f.tryRestore(of, dumps[0], Request{})
			f.Check(err)
			f.Expect("SELECT * FROM "+p.Target+".t", "later")
		},

		"tables without transactions match the others": func(f fixture) {
			of := f.site("mixed", `CREATE TABLE a (n INT) ENGINE=MyISAM; CREATE TABLE b (n INT); CREATE TABLE c (n INT) ENGINE=Aria;
				INSERT INTO a VALUES (0); INSERT INTO b VALUES (0); INSERT INTO c VALUES (0); CREATE TABLE running SELECT 1 AS n`)
			const counting = "WHILE (SELECT COUNT(*) FROM running) DO UPDATE a SET n = n + 1; UPDATE b SET n = n + 1; UPDATE c SET n = n + 1; END WHILE"
			ended := make(chan error, 1)
			go func() { ended <- f.session(of).Exec(f.Context(), "EXECUTE IMMEDIATE '"+counting+"'") }()
			f.until("SELECT n > 0 FROM mixed.c", "1")
			dump := f.dump(of)
			f.Admin("DELETE FROM mixed.running")
			f.Check(<-ended)
			copied := f.restore(of, dump, Request{}).Target
			f.Expect("USE "+copied+"; SELECT a.n >= b.n AND b.n >= c.n AND c.n >= a.n - 1 FROM a, b, c", "1")
		},

		"a dump does without the lock if a write keeps it, and says so": func(f fixture) {
			of := f.site("busy", "CREATE TABLE t (n INT) ENGINE=MyISAM; INSERT INTO t VALUES (1)")
			release := f.hold(of, "LOCK TABLES t WRITE")
			content, ended := f.content(), make(chan error, 1)
			go func() {
				_, err := Dump(f.Context(), f.Server, of, content)
				ended <- err
			}()
			f.until("SELECT COUNT(*) FROM information_schema.processlist WHERE info LIKE 'SELECT SQL_NO_CACHE%'", "1")
			release()
			f.Check(<-ended)
			if dump := f.dumpText(of); !strings.Contains(dump, "too busy to be locked") || !strings.Contains(dump, "(1);") {
				f.Error(dump)
			}
		},

		"a table named like the mark of earlier versions is dumped": func(f fixture) {
			of := f.site("marked", oneTable)
			good := f.dump(of)
			f.as(of, "DELETE FROM t; CREATE TABLE iwx_incomplete (x INT)")
			for range 2 {
				f.Check(f.dumpAll(of)["marked"])
			}
			kept, _ := filepath.Glob(strings.TrimSuffix(dumpPath(f.Server, of), ".sql") + "_*.sql")
			if len(kept) != 1 || !strings.Contains(f.dumpText(of), "iwx_incomplete") {
				f.Fatalf("kept %q, dump %s", kept, f.dumpText(of))
			}
			if text, err := os.ReadFile(kept[0]); string(text) != good {
				f.Errorf("the last dump without the table: %s, %v", text, err)
			}
		},

		"binary logs expire without a replica": func(f fixture) {
			f.dumpAll()
			f.Expect("SHOW GLOBAL VARIABLES WHERE Variable_name = 'slave_connections_needed_for_purge' AND Value <> '0'", "")
		},

		"a locked table ends the dump, and the last one stays": func(f fixture) {
			of := f.site("locked", oneTable)
			last := f.dump(of)
			defer f.hold(of, "DELETE FROM t; LOCK TABLES t WRITE")()
			hasty := *f.Server
			hasty.Patience = 100 * time.Millisecond
			_, err := Dump(f.Context(), &hasty, of, f.content())
			if f.Fails(err, "the dump of database locked has stalled"); fault.CodeOf(err) != fault.Busy || f.dumpText(of) != last {
				f.Errorf("code %d, dump %s", fault.CodeOf(err), f.dumpText(of))
			}
		},

		"a database that is missing, empty or half restored keeps its dump": func(f fixture) {
			sites := []*site.Database{f.site("missing", oneTable), f.site("empty", oneTable), f.site("half", oneTable)}
			f.dumpAll(sites...)
			f.Admin("DROP DATABASE missing; DROP TABLE empty.t; DELETE FROM half.t; " + database.MarkBusy("half"))
			defer f.Admin(database.DropDatabase(database.BusyPrefix + "half"))
			failed := f.dumpAll(sites...)
			f.Fails(failed["missing"], "is missing")
			f.Fails(failed["half"], "is only partially restored")
			f.Check(failed["empty"])
			for _, of := range sites {
				if !strings.Contains(f.dumpText(of), "('"+of.Name+"')") {
					f.Errorf("the dump of %s was replaced", of.Name)
				}
			}
		},
	})
}
