package database

import (
	"os"
	"strings"
	"testing"

	"iwx/lib/site"
)

// load replaces a site's database by a dump from elsewhere, with ` for ´.
func (f fixture) load(of *site.Site, dump string) error {
	file, err := os.Open(f.file(strings.ReplaceAll(dump, "´", "`")))
	f.check(err)
	defer file.Close()
	_, err = f.Load(f.Context(), of, Foreign{File: file, Replace: true}, *f.clock)
	return err
}

func TestLoad(t *testing.T) {
	const table = "CREATE TABLE t (x longtext);\n"
	loads := func(dump, query, want string) func(fixture) {
		return func(f fixture) {
			f.check(f.load(f.site("shop", "DO 1"), dump))
			f.expect("USE shop; "+query, want)
		}
	}
	refuses := func(dump, want string) func(fixture) {
		return func(f fixture) { f.fails(f.load(f.site("shop", "DO 1"), dump), want) }
	}
	const long = "INSERT INTO t VALUES ('"
	withServer(t, map[string]func(fixture){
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
		"two databases on one line":  refuses("USE old; USE other;\n", "another database"),
		"UTF-16":                     refuses("\xff\xfeD\x00O\x00", "it is encoded in UTF-16"),
		"zip":                        refuses("PK\x03\x04\x14\x00", "it is compressed with zip"),
	})
}

func TestCollations(t *testing.T) {
	for version, want := range map[string]string{
		"10.5.27-MariaDB": "utf8mb4_bin utf8mb4_unicode_520_ci",
		"10.11.6-MariaDB": "utf8mb4_bin utf8mb4_uca1400_ai_ci",
		"8.0.36":          "utf8mb4_0900_as_cs utf8mb4_unicode_520_ci",
	} {
		f := foreignFilter{version: version}
		if got := string(f.collations([]byte("utf8mb4_0900_as_cs utf8mb4_uca1400_ai_ci"))); got != want {
			t.Errorf("%s: got %s, want %s", version, got, want)
		}
	}
}
