package sqldump

import (
	"strings"
	"testing"
)

// TestWithDefaults: MySQL accepts only DEFAULT as the value of a generated column.
func TestWithDefaults(t *testing.T) {
	g := findGenerated([]byte("CREATE TABLE `t(` (\n  `a` text COMMENT ' GENERATED ALWAYS AS (',\n  `g` enum('x','y') GENERATED ALWAYS AS (`a`) STORED,\n" +
		"  `b` int,\n  `h` int GENERATED ALWAYS AS ((`b` + 1)) VIRTUAL,\n  KEY `b` (`b`)\n)"))
	for _, head := range []string{"INSERT INTO `t(` VALUES\n", "INSERT INTO `t(` (`a`, `g`, `b`, `h`) VALUES "} {
		got := string(g.withDefaults([]byte(head + `('),(\'\\','x,',1,2),` + "\n(NULL,'y',-3,-2)")))
		if want := head + `('),(\'\\',DEFAULT,1,DEFAULT),` + "\n(NULL,DEFAULT,-3,DEFAULT)"; got != want {
			t.Errorf("%s\nwant %s", got, want)
		}
	}
}

func TestTranslate(t *testing.T) {
	const mode = "/*!50003 SET sql_mode = 'STRICT_TRANS_TABLES,NO_AUTO_CREATE_USER,NO_ENGINE_SUBSTITUTION' */"
	for _, c := range [][3]string{
		{"9.6.0", mode, "/*!50003 SET sql_mode = 'STRICT_TRANS_TABLES,NO_ENGINE_SUBSTITUTION' */"},
		{"11.8.9-MariaDB", mode, mode},
		{"9.6.0", "CREATE TABLE t (a TEXT COMMENT 'NO_AUTO_CREATE_USER') COLLATE=utf8mb4_uca1400_ai_ci", "CREATE TABLE t (a TEXT COMMENT 'NO_AUTO_CREATE_USER') COLLATE=utf8mb4_unicode_520_ci"},
	} {
		if got := string(translate([]byte(c[1]), c[0])); got != c[2] {
			t.Errorf("for %s: %s, want %s", c[0], got, c[2])
		}
	}
}

func TestFromMySQL(t *testing.T) {
	for header, want := range map[string]bool{"--\n-- Server version\t8.4.2\n": true, "--\n-- Server version\t10.11.19-MariaDB-0+deb12u1\n": false, "DO 1;\n": false} {
		if fromMySQL(strings.NewReader(header)) != want {
			t.Errorf("%q: want %v", header, want)
		}
	}
}

// TestWithDefaultsLeavesOtherRows: mysqldump omits generated columns, and a dump may fill a table after creating another.
func TestWithDefaultsLeavesOtherRows(t *testing.T) {
	g := findGenerated([]byte("CREATE TABLE `t` (\n  `g` int GENERATED ALWAYS AS (`a`) STORED,\n  `a` int\n)"))
	for _, insert := range []string{"INSERT INTO `t` (`a`) VALUES (1)", "INSERT INTO `other` VALUES (1,2)"} {
		if got := string(g.withDefaults([]byte(insert))); got != insert {
			t.Errorf("%s became %s", insert, got)
		}
	}
}
