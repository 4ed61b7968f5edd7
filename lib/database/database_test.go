package database

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/sys/fault"
)

// TestWithoutDefiners: what a dump makes becomes the reader's own, and data stays as it is.
func TestWithoutDefiners(t *testing.T) {
	long := strings.Repeat("x", 5000) + "CREATE DEFINER=`a`@`b` "
	dump := "CREATE DEFINER=`root`@`localhost` PROCEDURE `p`()\n" +
		"/*!50003 CREATE*/ /*!50017 DEFINER=`od``d`@`192.0.2.0/255.255.255.0`*/ /*!50003 TRIGGER t\n" +
		"/*!50013 DEFINER=`shop`@`%` SQL SECURITY DEFINER */\n" +
		"INSERT INTO `t` VALUES ('CREATE DEFINER=`a`@`b` '),('" + long + "');\n" +
		"-- the end"
	want := "CREATE DEFINER=CURRENT_USER PROCEDURE `p`()\n" +
		"/*!50003 CREATE*/ /*!50017 DEFINER=CURRENT_USER*/ /*!50003 TRIGGER t\n" +
		"/*!50013 DEFINER=CURRENT_USER SQL SECURITY DEFINER */\n" +
		"INSERT INTO `t` VALUES ('CREATE DEFINER=`a`@`b` '),('" + long + "');\n" +
		"-- the end"
	var got strings.Builder
	if err := withoutDefiners(&got, strings.NewReader(dump)); err != nil || got.String() != want {
		t.Errorf("%v\n%s", err, got.String())
	}
}

// TestExplain: an error names what is wrong, and the next command.
func TestExplain(t *testing.T) {
	s := &Server{Name: "192.0.2.3", Port: "3306", login: "/etc/iwx/mariadb.cnf"}
	for _, tt := range []struct {
		messages, want, hint string
		code                 fault.Code
	}{
		{"ERROR 1006 (HY000) at line 1: Can't create database 'shop' (errno: 28 \"No space left on device\")", "the disk of database server 192.0.2.3 is full: ", "make room there: ", fault.Failed},
		{"ERROR 1114 (HY000) at line 9: The table 'post' is full", "the disk of database server 192.0.2.3 is full: ", "make room there: ", fault.Failed},
		{"ERROR 1040 (08004): Too many connections", "database server 192.0.2.3 has no connection left: ", "try again; ", fault.Busy},
		{"ERROR 1044 (42000) at line 1: Access denied for user 'iwx'@'%' to database 'shop'", "database server 192.0.2.3 does not let the administrator do that: ", "there: GRANT ALL ", fault.Failed},
		{"mariadb-dump: Got error: 2002: \"Can't connect to server on '192.0.2.3' (115)\" when trying to connect", "database server 192.0.2.3 does not answer: ", "there: systemctl status mariadb; ", fault.Busy},
		{"ERROR 2006 (HY000) at line 9: Server has gone away", "database server 192.0.2.3 has ended the connection: ", "if a row is too large for it, there: SET GLOBAL max_allowed_packet", fault.Failed},
		{"", "database server 192.0.2.3: exit status 1", "to look: HOME=/nonexistent mariadb --defaults-extra-file=/etc/iwx/mariadb.cnf --host=192.0.2.3 --port=3306", fault.Failed},
	} {
		err := s.explain(errors.New("exit status 1"), tt.messages)
		if !strings.HasPrefix(err.Error(), tt.want) || !strings.HasPrefix(fault.HintOf(err), tt.hint) || fault.CodeOf(err) != tt.code {
			t.Errorf("%v (%d), hint %q; want %q (%d), %q", err, fault.CodeOf(err), fault.HintOf(err), tt.want, tt.code, tt.hint)
		}
	}
}

// TestDumpOfLockedTable: a dump that waits for a lock ends, so that those of other sites are made, and the last one stays.
func TestDumpOfLockedTable(t *testing.T) {
	programs, root := t.TempDir(), t.TempDir()
	for name, text := range map[string]string{shell: "exit 0", dumper: "exec tail -f /dev/null"} {
		if err := os.WriteFile(filepath.Join(programs, name), []byte("#!/bin/sh\n"+text+"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", programs+":"+os.Getenv("PATH"))
	s := &Server{Name: "192.0.2.3", homes: account.Homes{Root: root}, patience: time.Millisecond}
	of := &site.Site{Dir: "/", Database: "shop"}
	last := filepath.Join(root, DumpName)
	if err := os.WriteFile(last, []byte("last"), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := s.Dump(t.Context(), of, &Content{tables: map[string]string{"shop": "1"}})
	if fault.CodeOf(err) != fault.Busy || !strings.Contains(err.Error(), "sent nothing of database shop") {
		t.Errorf("%v", err)
	}
	if text, err := os.ReadFile(last); err != nil || string(text) != "last" {
		t.Errorf("the last dump: %q, %v", text, err)
	}
}
