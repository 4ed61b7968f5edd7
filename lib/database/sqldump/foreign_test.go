package sqldump

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"iwx/lib/database"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// load replaces a site's database by a dump from elsewhere, with ` for ´.
func (f fixture) load(of *site.Database, dump string) (warnings string, err error) {
	file, err := os.Open(f.file(strings.ReplaceAll(dump, "´", "`")))
	f.Check(err)
	defer file.Close()
	warnf := func(format string, args ...any) { warnings += fmt.Sprintf(format, args...) + "\n" }
	_, err = Load(f.Context(), f.Server, of, Foreign{File: file, Replace: true, Warnf: warnf}, *f.clock)
	return warnings, err
}

func TestLoad(t *testing.T) {
	const table = "CREATE TABLE t (x longtext);\n"
	loads := func(dump, query, want string, warned ...string) func(fixture) {
		return func(f fixture) {
			warnings, err := f.load(f.site("shop", "DO 1"), dump)
			f.Check(err)
			if strings.Count(warnings, "\n") != len(warned) || slices.ContainsFunc(warned, func(w string) bool { return !strings.Contains(warnings, w) }) {
				f.Errorf("got warnings %q, want %q", warnings, warned)
			}
			f.Expect("USE shop; "+query, want)
		}
	}
	refuses := func(dump, want string) func(fixture) {
		return func(f fixture) {
			_, err := f.load(f.site("shop", "DO 1"), dump)
			f.Fails(err, want)
			f.Expect("SHOW TABLES FROM shop", "")
		}
	}
	const lax = "SET sql_mode = '';\n"
	const twoKinds = lax + "CREATE TABLE a (x enum('a'));\nCREATE TABLE b (x char(2));\nINSERT INTO ´a´ VALUES ('');\n"
	columns := func(n int, kind string) (list string) {
		for i := range n {
			list += fmt.Sprintf(", c%d %s", i, kind)
		}
		return list
	}
	const long = "INSERT INTO t VALUES ('"
	withServer(t, map[string]func(fixture){
		"a failure locks the loader": func(f fixture) {
			of := f.site("changed", "SET PASSWORD = PASSWORD('Another-one-1')")
			_, err := f.load(of, "NONSENSE;\n")
			f.Fails(err, "failed to load")
			f.Expect("SELECT DISTINCT priv LIKE '%account_locked__true%' FROM mysql.global_priv WHERE user LIKE '"+database.LoaderPrefix(of.Name)+"%'", "1")
		},
		"a loader that cannot be locked": func(f fixture) {
			of := f.site("unlocked", "SET PASSWORD = PASSWORD('Another-one-1')")
			loader, _ := f.NewLoader(of.Name, of.Name, database.Nobody)
			file, err := os.Open(f.file(table + "CREATE VIEW stale AS SELECT * FROM gone;\n"))
			f.Check(err)
			defer file.Close()
			last := ""
			warnf := func(format string, args ...any) { // The warning about the view comes just before the lock.
				last = fmt.Sprintf(format, args...)
				f.Check(f.Exec(f.Context(), loader.Retire(false)...))
			}
			_, err = Load(f.Context(), f.Server, of, Foreign{File: file, Warnf: warnf}, *f.clock)
			f.Check(err)
			if !strings.Contains(last, "cannot lock the temporary account "+loader.User) {
				f.Errorf("the last warning is %q", last)
			}
			f.Expect("SHOW TABLES FROM unlocked", "t")
		},
		"rows of other tools": loads(table+"insert  into t values ('utf8mb4_0900_bin');\nINSERT INTO t VALUES -- it's a comment\n\t('utf8mb4_0900_bin');\nUSE old;\n",
			"SELECT x FROM t", "utf8mb4_0900_bin|utf8mb4_0900_bin"),
		"line breaks in a value": loads(table+"INSERT INTO t VALUES ('it\\'s;\nUse butter;\nStir.');\nUSE old;\n", "SELECT x FROM t", `it's;\nUse butter;\nStir.`),
		"escape at the end of the buffer": loads(table+long+strings.Repeat("x", lineBuffer-len(long)-1)+"\\'');\nUSE old;\n",
			"SELECT RIGHT(x, 2) FROM t", "x'"),
		"USE without a semicolon": loads(table+"use old\ninsert into t values (1);\n", "SELECT x FROM t", "1"),
		"statements on one line":  loads(table+"CREATE DATABASE old; USE old; INSERT INTO t VALUES (1);\n", "SELECT x FROM t", "1"),
		"USE INDEX": loads(table+"DELIMITER $$\ncreate definer=current_user() procedure p() BEGIN SELECT COUNT(*) FROM t\nUSE INDEX () HAVING 0;\nSELECT 2; END$$\n",
			"CALL p()", "2"),
		"indented definer": loads("  create definer = 'old'@'localhost' view v AS SELECT 1;\n", "SELECT * FROM v", "1"),
		"qualified trigger": loads(table+"DELIMITER ;;\n/*!50003 CREATE*/ /*!50003 TRIGGER ´old´.´g´\nBEFORE INSERT ON old.t FOR EACH ROW SET NEW.x = 2 */;;\nDELIMITER ;\nINSERT INTO t VALUES (1);\n",
			"SELECT x FROM t", "2"),
		"saved on Windows": loads("\ufeff"+strings.ReplaceAll("-- MySQL dump 10.13\nUSE old;\n"+table+"DELIMITER $$\nCREATE PROCEDURE p() BEGIN\nINSERT INTO t VALUES (1);\nEND$$ \nDELIMITER ;\nCALL p(); CALL p(); -- twice\nCALL p();\n"+trailer+"\n", "\n", "\r\n"),
			"SELECT x FROM t", "1|1|1"),
		"USE with another delimiter": loads("DELIMITER $$\nUSE ´old´$$\nCREATE PROCEDURE p() SELECT 'trigger it.'$$\n", "CALL p()", "trigger it."),
		"failure after an interrupted load": func(f fixture) {
			of := f.site("shop", table+"INSERT INTO t VALUES ('written since')")
			f.Admin(database.MarkBusy("shop"))
			defer f.Admin(database.DropDatabase(database.BusyName("shop")))
			_, err := f.load(of, "no statement;\n")
			f.Fails(err, "database shop is unchanged")
			f.Expect("SELECT x FROM shop.t", "written since")
			if !f.content().Incomplete("shop") {
				f.Error("it no longer counts as half loaded")
			}
		},
		"two databases on one line": refuses("USE old; USE other;\n", "another database"),
		"UTF-16":                    refuses("\xff\xfeD\x00O\x00", "it is encoded in UTF-16"),
		"zip":                       refuses("PK\x03\x04\x14\x00", "it is truncated or damaged"),

		"Windows-1252 in a row":        refuses(lax+table+"INSERT INTO t VALUES ('Gr\xfc\xdfe');\n", "Incorrect string value"),
		"Windows-1252 in a definition": refuses(lax+"CREATE TABLE t (x enum('\xfc'));\n", "line 2 is not valid UTF-8"),
		"declared latin1":              loads("SET NAMES latin1;\n"+table+"INSERT INTO t VALUES ('Gr\xfc\xdfe');\n", "SELECT x FROM t", "Grüße"),
		"raw bytes":                    loads(lax+"CREATE TABLE t (x blob);\nINSERT INTO t VALUES ('\xfc\r\n');\n", "SELECT HEX(x) FROM t", "FC0D0A"),
		"a value is too long":          refuses(lax+"CREATE TABLE t (x char(1), g int AS (1));\nINSERT INTO t VALUES "+strings.Repeat("('a', 1), ", 99)+"('ab', 1);\n", "column 'x' at row 100"),
		"an empty ENUM":                loads(lax+"CREATE TABLE t (x enum('a'));\nINSERT INTO t VALUES ('');\n", "SELECT x + 0 FROM t", "0", "column 'x'"),
		"autocommit is off":            loads("SET autocommit = 0;\n"+table+"INSERT INTO t VALUES (1);\n", "SELECT x FROM t", "1"),
		"an error has its line":        refuses("-- a\n/* b\n*/\n"+table+"\nINSERT INTO gone\nVALUES (1);\nDO 1;\n", "at line 6: Table"),
		"a command of the client":      refuses(table+"\\q\nINSERT INTO t VALUES (1);\n", "ERROR"),
		"carriage returns":             refuses("DO 1;\r-- a\rDO 2;\r", "carriage return"),
		"the dumper's warnings":        loads("mysqldump: [Warning] Don't.\nIn order to ensure it, do.\nEnter password: -- a\n"+table, "SHOW TABLES", "t"),
		"the dumper's errors":          refuses(table+"-- Error reading data for table old.t: #1194\n", "it is incomplete: line 2"),
		"distinct keys": loads("CREATE TABLE t (x varchar(9) UNIQUE COMMENT 'COLLATE utf8mb4_0900_bin') COLLATE='utf8mb4_es_0900_ai_ci';\nINSERT INTO t VALUES ('n'), ('n '), ('ñ');\n",
			"SELECT COUNT(*) FROM t WHERE x = 'N'; SELECT column_comment FROM information_schema.columns WHERE table_schema = 'shop'", "1|COLLATE utf8mb4_0900_bin"),
		"row formats": loads("CREATE TABLE a (x int) ENGINE=InnoDB ROW_FORMAT=FIXED;\nCREATE TABLE b (x int"+columns(12, "text")+") ENGINE=InnoDB ROW_FORMAT=COMPACT;\nCREATE TABLE c (x int"+columns(60, "varchar(50)")+");\n",
			"ALTER TABLE a FORCE; ALTER TABLE b FORCE; SHOW TABLES", "a|b|c"),
		"broken views and triggers": loads(table+"CREATE TABLE ´stale´ (\n);\nCREATE VIEW stale AS\nSELECT * FROM gone;\nCREATE VIEW early AS SELECT * FROM late;\nCREATE VIEW late AS SELECT 1;\n"+
			"CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW SET NEW.gone = 1;\nCREATE VIEW f AS SELECT ´gone´();\n", "SHOW TABLES", "early|late|t", "view stale at line 4", "trigger g", "view f"),
		"a function of MySQL": refuses("CREATE VIEW v AS SELECT json_storage_size('1');\n", "does not exist"),
		"a qualified view":    loads("-- Database: ´t´\n"+table+"CREATE VIEW ´t´.´v´ AS SELECT COUNT(´t´.´t´.´x´) AS a, COUNT(´t´.´x´) AS b FROM ´t´.´t´;\n", "SELECT * FROM v", "0 0"),

		"programs that name their old database": loads("USE live;\n"+table+"CREATE TABLE log (x text);\nCREATE FUNCTION f() RETURNS int RETURN 7;\n"+
			"CREATE PROCEDURE p() UPDATE ´live´.´log´ SET live.log.x = CONCAT(x, live.f());\nDELIMITER ;;\n"+
			"/*!50003 CREATE*/ /*!50017 DEFINER=´a´@´%´*/ /*!50003 TRIGGER g AFTER INSERT ON t FOR EACH ROW BEGIN\ninsert into live.log(x) VALUES ('from live.t'); CALL live.p; END */;;\n",
			"INSERT INTO t VALUES (1); SELECT x FROM log", "from live.t7"),
		"a table with the old database's name": loads("USE live;\nCREATE TABLE live SELECT DATE '2020-01-02' AS d;\n"+
			"CREATE PROCEDURE p() SELECT live.d, EXTRACT(DAY FROM live.d) FROM live.live;\n", "CALL p()", "2020-01-02 2", "procedure p may still refer to database live"),
		"a long value beside an ENUM":  refuses(twoKinds+"INSERT INTO ´b´ VALUES ('long');\n", "cannot store a value"),
		"a short value beside an ENUM": loads(twoKinds+"INSERT INTO ´b´ VALUES ('ok');\n", "SELECT x FROM b", "ok", "column 'x'"),

		"a column named definer": loads("CREATE TABLE t (definer int);\nINSERT INTO t VALUES (1), (2);\nUPDATE t SET definer = 3 WHERE definer = 2;\n"+
			"CREATE OR REPLACE /* old */ DEFINER=a@b PROCEDURE p(x int) SELECT * FROM t WHERE definer = x;\n"+
			"/*!50001 CREATE ALGORITHM=UNDEFINED */\n/*!50013 DEFINER=´a´@´b´ SQL SECURITY DEFINER */\n/*!50001 VIEW v AS SELECT * FROM t WHERE definer = 1 */;\n",
			"CALL p(3); SELECT * FROM v", "3|1"),
		"generated and NOT NULL": loads("CREATE TABLE t (x varchar(30) NOT NULL DEFAULT ') STORED NOT NULL',\n"+
			"a int GENERATED ALWAYS AS (length(´x´)) VIRTUAL NOT NULL,\nb int GENERATED ALWAYS AS ((1 + 1)) STORED NOT NULL COMMENT 'b');\nINSERT INTO t () VALUES ();\n",
			"SELECT * FROM t", ") STORED NOT NULL 17 2", "table at line 1"),
		"references to another database": func(f fixture) {
			const key = ",\n  CONSTRAINT `k` FOREIGN KEY (`id`) REFERENCES `far`.`t` (`id`)"
			explained := func(_ any, err error) {
				f.Helper()
				f.Fails(err, "outside its own database")
				if hint := fault.HintOf(err); hint != database.OutsideHint {
					f.Errorf("got hint %q", hint)
				}
			}
			f.site("far", "CREATE TABLE t (id int KEY) SELECT 1 AS id")
			of := f.site("near", "DO 1")
			f.Admin("CREATE TABLE near.t (id int KEY" + key + "); INSERT INTO near.t VALUES (1)")
			dump := f.dump(of)
			explained(f.tryRestore(of, dump, Request{}))
			explained(f.tryRestore(of, dump, Request{Replace: true}))
			f.same(of, dump)
			explained(f.load(f.site("shop", "DO 1"), dump))
			explained(f.load(f.site("shop", "DO 1"), "CREATE VIEW v AS SELECT * FROM far.t;\n"))

			f.Admin("DELETE FROM near.t")
			_, err := f.load(of, strings.Replace(dump, key, "", 1))
			f.Check(err)
			f.Expect("SELECT * FROM near.t", "1")

			f.Admin("CREATE VIEW near.v AS SELECT * FROM far.t")
			p, err := f.tryRestore(of, f.dump(of), Request{Replace: true})
			f.Check(err)
			if len(p.Warnings) != 1 {
				f.Errorf("got warnings %q, want one about the view", p.Warnings)
			}
		},
		"real dumps": func(f fixture) {
			of := f.site("real", everything+"; SET sql_mode = "+dumpMode+"; CREATE TABLE z (id int AUTO_INCREMENT KEY, d date); INSERT INTO z VALUES (0, '2020-02-31')")
			dump := f.dump(of)
			var compact strings.Builder
			f.Check(RunDumper(f.Context(), f.Server, &compact, f.Patience, "", "--compact", of.Name))
			for _, text := range []string{dump, "\ufeff" + strings.ReplaceAll(dump, "\n", "\r\n"), SetCollation + "latin1_german1_ci;\n" + compact.String()} {
				_, err := f.load(of, text)
				f.Check(err)
				f.same(of, dump)
			}
		},
		"a long name": func(f fixture) {
			of := f.site("long_"+strings.Repeat("n", 58), oneTable)
			dump := f.dump(of)
			_, err := f.load(of, dump)
			f.Check(err)
			for _, r := range []Request{{}, {Tables: []string{"t"}}, {Replace: true}} {
				f.as(of, "SELECT * FROM "+database.QuoteName(f.restore(of, dump, r).Target)+".t")
			}
			f.Check(f.Drop(f.Context(), of, f.content()))
			f.Expect("SHOW DATABASES LIKE '%long%'", "")
		},
	})
}

// TestTruncated cuts each kind of dump at every byte between its header and its footer.
func TestTruncated(t *testing.T) {
	const body = "CREATE TABLE t (x text);\n/* rows */\nINSERT INTO t VALUES ('a;\n'),\n('b');\n-- keys\nALTER TABLE t ADD KEY (x);\n"
	read := func(dump string) error {
		s, _, err := openScript(t.Context(), strings.NewReader(dump))
		for err == nil {
			err = s.next()
		}
		return err
	}
	for header, footer := range map[string]string{
		"-- MySQL dump 10.13\n":                trailer,
		"-- Adminer 4.8.1 MySQL 8.0.36 dump\n": "-- 2026-01-02 03:04:05\n",
		"START TRANSACTION;\n":                 "COMMIT;",
		"/*!40101 SET @OLD_CHARACTER_SET_CLIENT=@@CHARACTER_SET_CLIENT */;\n": "/*!40101 SET CHARACTER_SET_CLIENT=@OLD_CHARACTER_SET_CLIENT */;\n",
	} {
		for n := range len(body) + 1 {
			if err := read(header + body[:n]); !strings.Contains(err.Error(), "truncated") {
				t.Errorf("%q: %v", header+body[:n], err)
			}
		}
		for _, end := range []string{footer, trailer} {
			if err := read(header + body + end); err != io.EOF {
				t.Errorf("%q: %v", header, err)
			}
		}
	}
}

func TestCollations(t *testing.T) {
	for version, want := range map[string]string{
		"10.5.27-MariaDB": "utf8mb4_nopad_bin utf8mb4_unicode_520_ci",
		"10.11.6-MariaDB": "utf8mb4_uca1400_nopad_as_cs utf8mb4_uca1400_ai_ci",
		"8.0.36":          "utf8mb4_0900_as_cs utf8mb4_unicode_520_ci",
	} {
		if got := closestCollation("utf8mb4_0900_as_cs", version) + " " + closestCollation("utf8mb4_uca1400_ai_ci", version); got != want {
			t.Errorf("%s: got %s, want %s", version, got, want)
		}
	}
}
