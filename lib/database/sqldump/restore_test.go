package sqldump

import (
	"os"
	"slices"
	"strings"
	"testing"

	"iwx/lib/database"
	"iwx/lib/site"
)

// everything creates one object of each kind, with names and texts that are hard to copy.
const everything = `CREATE TABLE post (id INT PRIMARY KEY, text TEXT, size INT AS (LENGTH(text)));
CREATE TABLE comment (post INT, FOREIGN KEY (post) REFERENCES post (id) ON DELETE CASCADE);
CREATE TABLE ´odd\´ (x INT) ENGINE=MyISAM;
CREATE TABLE ´two;
'lines´´´ (x INT);
CREATE TABLE iwx_incomplete (x INT);
INSERT INTO post (id, text) VALUES (1, 'first;\n-- 😀'); INSERT INTO comment VALUES (1);
CREATE FUNCTION one() RETURNS INT RETURN /* kept */ 1;
CREATE VIEW b AS SELECT text, one() AS one FROM post;
CREATE VIEW a AS SELECT * FROM b;
CREATE TRIGGER stamp BEFORE INSERT ON post FOR EACH ROW SET NEW.text = CONCAT(NEW.text, '!');
CREATE EVENT tidy ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DELETE FROM comment;
ALTER DATABASE COLLATE latin1_german1_ci;
SET sql_mode = 'ANSI,NO_BACKSLASH_ESCAPES';
CREATE PROCEDURE "p"() SELECT '\', ';;'`

func TestRestore(t *testing.T) {
	t.Parallel()
	withServer(t, map[string]func(fixture){
		"a copy does not touch the live database": func(f fixture) {
			of := f.site("shop", everything)
			f.as(of, `CREATE TRIGGER ´shop´.tr /* a.b */ BEFORE UPDATE ON shop . post FOR EACH ROW SET NEW.text = 'shop.x';
				CREATE SEQUENCE s; CREATE TABLE shop (id INT DEFAULT NEXTVAL(s), note TEXT DEFAULT 'nextval(´shop´.´s´)');
				CREATE VIEW qualified AS SELECT shop.one() AS one, id FROM shop; INSERT INTO shop () VALUES ()`)
			dump := f.dump(of)
			f.as(of, "DROP TRIGGER tr; DELETE FROM post")
			live := f.dump(of)
			p := f.restore(of, dump, Request{})
			f.same(of, live)
			f.Expect("USE "+p.Target+"; SELECT one FROM a; SELECT * FROM qualified; SELECT @@collation_database", "1|1 1|latin1_german1_ci")
			f.Expect("USE "+p.Target+"; SELECT DEFAULT(note) FROM shop", "nextval(`shop`.`s`)")
			f.Expect("SELECT trigger_name, action_statement FROM information_schema.triggers WHERE event_manipulation = 'UPDATE' AND trigger_schema = '"+p.Target+"'", "tr SET NEW.text = 'shop.x'")
			f.Expect("SELECT status FROM information_schema.events WHERE event_schema = '"+p.Target+"'", "DISABLED")
			f.as(of, "SELECT * FROM "+p.Target+".a")
			f.Fails(f.session(of).Exec(f.Context(), "DELETE FROM "+p.Target+".post"), "denied")

			// Tables with a sequence cannot be moved, and are loaded in place.
			f.restore(of, dump, Request{Replace: true})
			f.Expect("USE shop; INSERT INTO shop () VALUES (); UPDATE post SET text = ''; SELECT COUNT(*) FROM qualified; SELECT text FROM post", "2|shop.x")

			f.restore(of, dump, Request{Tables: []string{"post"}})
			f.Check(f.Drop(f.Context(), of, f.content()))
			f.Expect("SHOW DATABASES LIKE 'shop%'; SELECT User FROM mysql.user WHERE User = 'shop' OR User LIKE '"+database.LoaderPrefix("shop")+"%'", "")
		},

		"a dump has no privileges on other databases": func(f fixture) {
			of := f.site("own", "CREATE TABLE t (x INT)")
			f.site("other", "CREATE TABLE t (x INT)")
			dump := f.dump(of)
			for _, sql := range []string{"INSERT INTO other.t VALUES (1);", "INSERT INTO own.t VALUES (1);", "USE other;\nDROP TABLE t;"} {
				for _, r := range []Request{{}, {Replace: true}} {
					_, err := f.tryRestore(of, before(dump, sql), r)
					f.Fails(err, "denied")
				}
				f.Fails(Verify(f.Context(), f.Sandbox, "own", f.file(before(dump, sql))), "denied")
			}
			f.Expect("SELECT * FROM other.t, own.t; SELECT * FROM own.t; SELECT * FROM other.t; SHOW DATABASES LIKE '%own%'", "own")
		},

		"a foreign key from another database keeps its target": func(f fixture) {
			of := f.site("parent", "CREATE TABLE t (id INT KEY); INSERT INTO t VALUES (1)")
			of.Site.DatabaseUsers = []site.DatabaseUser{{Name: "both", Hash: site.HashDatabasePassword("secret"),
				Grants: map[string]string{"parent": "ALL", "child": "ALL"}}}
			dump := f.dump(of)
			f.Admin("CREATE DATABASE child; CREATE TABLE child.t (id INT, FOREIGN KEY (id) REFERENCES parent.t (id)); DELETE FROM parent.t")
			f.restore(of, dump, Request{Replace: true})
			f.Expect("INSERT INTO child.t VALUES (1); SELECT id FROM child.t; DROP DATABASE child", "1")
		},

		"replace makes the database exactly the dump": func(f fixture) {
			of := f.site("hacked", everything)
			dump := f.dump(of)
			f.as(of, `UPDATE post SET text = 'spam'; CREATE TABLE added (x INT); CREATE VIEW v AS SELECT 1; CREATE PROCEDURE door() SELECT 1;
				CREATE TRIGGER tr BEFORE DELETE ON post FOR EACH ROW SET @x = 1; CREATE EVENT again ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DO 1;
				DROP TABLE ´odd\´; CREATE VIEW ´odd\´ AS SELECT 1; DROP VIEW a; CREATE TABLE a (x INT); ALTER DATABASE COLLATE ascii_bin`)
			hacked := f.dump(of)
			p := f.restore(of, dump, Request{Replace: true})
			f.same(of, dump)
			f.as(of, "DELETE FROM post")
			f.Expect("SELECT COUNT(*) FROM hacked.comment; SELECT text FROM "+p.KeptIn+".post, "+p.KeptIn+".comment", "0|spam")
			kept, err := os.ReadFile(p.KeptDump)
			f.Check(err)
			f.restore(of, string(kept), Request{Replace: true})
			f.same(of, hacked)
		},

		"a bad dump changes nothing": func(f fixture) {
			of := f.site("careful", everything)
			dump := f.dump(of)
			f.Check(Verify(f.Context(), f.Sandbox, of.Name, f.file(dump)))
			f.as(of, "DELETE FROM comment")
			live := f.dump(of)
			for _, tt := range []struct{ dump, want string }{
				{"", "truncated"},
				{"\x00\xff'", "truncated"},
				{dump[:strings.Index(dump, "-- Dumping routines")], "truncated"},
				{strings.Replace(dump, "`) VALUES\n", "`) VALUSE\n", 1), "ERROR 1064"},
				{strings.Replace(dump, "FOR EACH ROW SET", "FOR EACH ROW STE", 1), "ERROR 1064"},
			} {
				_, err := f.tryRestore(of, tt.dump, Request{Replace: true})
				f.Fails(err, tt.want)
				f.Fails(Verify(f.Context(), f.Sandbox, of.Name, f.file(tt.dump)), tt.want)
			}
			_, err := f.tryRestore(of, dump, Request{Replace: true, Tables: []string{"post", "a"}})
			f.Fails(err, `has no table "a"`)
			f.same(of, live)
			f.Expect("SHOW DATABASES LIKE '%careful%'", "careful")
		},

		"a failed replacement is rolled back": func(f fixture) {
			of := f.site("stuck", everything)
			dump := f.dump(of)
			f.as(of, "DELETE FROM comment")
			live := f.dump(of)
			p, err := PlanRestore(f.Context(), f.Server, of, Request{Dump: f.file(dump), Replace: true, Now: *f.clock})
			f.Check(err)
			defer p.Close()
			f.Admin("CREATE DATABASE stuck" + keptSuffix(p.now))
			f.Fails(p.Run(f.Context()), "database stuck is unchanged: ")
			f.same(of, live)
			if f.content().Incomplete(of.Name) {
				f.Error("it counts as half restored")
			}
		},

		"single tables": func(f fixture) {
			of := f.site("some", everything)
			f.as(of, `INSERT INTO ´odd\´ VALUES (1); CREATE TRIGGER odd BEFORE INSERT ON ´odd\´ FOR EACH ROW SET NEW.x = 7`)
			dump := f.dump(of)
			f.as(of, `UPDATE post SET text = 'later'; DROP TRIGGER stamp; DROP TRIGGER odd; UPDATE ´odd\´ SET x = 2; INSERT INTO iwx_incomplete VALUES (3); ALTER DATABASE COLLATE ascii_bin`)
			for _, table := range []string{"comment", "two;\n'lines`"} {
				p := f.restore(of, dump, Request{Tables: []string{table}})
				f.Expect("SHOW TABLES FROM "+p.Target, strings.ReplaceAll(table, "\n", `\n`))
			}
			p := f.restore(of, dump, Request{Replace: true, Tables: []string{`odd\`}})
			f.Expect(`USE some; INSERT INTO ´odd\´ VALUES (0); SELECT * FROM ´odd\´; SELECT text FROM a; SELECT * FROM `+p.KeptIn+`.´odd\´`, "1|7|later|2")

			// The foreign key still refers to the live table.
			f.restore(of, dump, Request{Replace: true, Tables: []string{"post"}})
			f.Expect("USE some; SELECT size FROM post, comment; INSERT INTO post (id, text) VALUES (2, 'x'); DELETE FROM post WHERE id = 1; SELECT text FROM a; SELECT COUNT(*) FROM comment", "14|x!|0")
			f.Expect("USE some; SELECT * FROM iwx_incomplete; SELECT @@collation_database", "3|ascii_bin")
		},

		"the customer's password stays": func(f fixture) {
			of := f.site("secret", everything)
			dump := f.dump(of)
			f.as(of, "SET PASSWORD = PASSWORD('mine')")
			own := &database.Session{Server: f.Server, Database: of.Name, User: of.Name, Password: "mine", UID: of.Site.UID}
			f.restore(of, dump, Request{})
			f.restore(of, dump, Request{Replace: true})
			f.Admin("DROP DATABASE secret")
			f.restore(of, dump, Request{})
			f.Check(own.Exec(f.Context(), "INSERT INTO post (id, text) VALUES (2, '')", "SELECT * FROM a", "CALL p()"))
			_, err := f.RefreshLogin(f.Context(), of)
			if _, statErr := os.Stat(f.Homes.Root + database.LoginFile(of)); err != nil || statErr == nil {
				f.Errorf("the login files got a password that does not work: %v", err)
			}

			// So it does when a node in another network joins.
			wider := *f.Server
			wider.From = []string{"192.0.2.7", "localhost"}
			f.Check(wider.LetInIfMissing(f.Context(), of, f.content()))
			f.Expect("SELECT Host FROM mysql.user WHERE User = 'secret' AND authentication_string = PASSWORD('mine') ORDER BY 1", "192.0.2.7|localhost")
		},

		"a new password locks everybody else out": func(f fixture) {
			of := f.site("leaked", "DO 1")
			f.Admin("CREATE USER leaked@'192.0.2.7' IDENTIFIED BY '" + f.Password(of) + "'")
			defer f.hold(of, "DO 1")()
			old := f.session(of)
			of.Site.DatabaseSalt = "salt"
			f.Check(f.LockOut(f.Context(), of, f.content()))
			f.Fails(old.Exec(f.Context(), "DO 1"), "ERROR 1045")
			f.Expect("SELECT COUNT(*) FROM mysql.user WHERE User = 'leaked' AND authentication_string = PASSWORD('"+f.Password(of)+"')", "2")
			f.until("SELECT COUNT(*) FROM information_schema.processlist WHERE user = 'leaked'", "0")
		},

		"a dump of an earlier version, with a large value": func(f fixture) {
			of := f.site("large", "ALTER DATABASE COLLATE utf8mb4_bin; CREATE TABLE t (x LONGBLOB) ENGINE=MyISAM; INSERT INTO t VALUES (REPEAT(0x00, 10000000))")
			_, dump, _ := strings.Cut(f.dump(of), "\n") // it had no collation
			p := f.restore(of, dump, Request{})
			f.Expect("USE "+p.Target+"; SELECT LENGTH(x), @@collation_database, @@global.max_allowed_packet FROM t", "10000000 utf8mb4_bin 16777216")
		},

		"a trigger that was already broken does not prevent a restore": func(f fixture) {
			of := f.site("stale", "CREATE TABLE t (x INT, y INT); CREATE TRIGGER tr BEFORE DELETE ON t FOR EACH ROW SET @y = OLD.y; ALTER TABLE t DROP y")
			p, err := f.tryRestore(of, f.dump(of), Request{Replace: true})
			if f.Check(err); len(p.Warnings) != 1 {
				f.Errorf("warnings: %q", p.Warnings)
			}
		},

		"a lost database gets what is intact": func(f fixture) {
			of := f.site("lost", everything)
			dump := f.dump(of)
			f.Admin("DROP DATABASE lost; DROP USER lost@localhost")
			f.restore(of, dump, Request{})
			f.same(of, dump)

			f.Admin(database.MarkBusy("lost")) // as after a kill
			_, err := f.tryRestore(of, dump, Request{Replace: true, Tables: []string{"post"}})
			f.Fails(err, "only partially restored")
			f.restore(of, dump, Request{})
			f.same(of, dump)

			f.Admin("DROP DATABASE lost")
			p, err := f.tryRestore(of, strings.Replace(dump, "FOR EACH ROW SET", "FOR EACH ROW STE", 1), Request{})
			f.Check(err)
			if !slices.ContainsFunc(p.Warnings, func(w string) bool { return strings.Contains(w, "ERROR 1064") }) {
				f.Errorf("warnings: %q", p.Warnings)
			}
			f.Expect("SELECT one FROM lost.a", "1")
		},
	})
}
