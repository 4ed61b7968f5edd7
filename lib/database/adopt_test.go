package database

import "testing"

func TestPrivilegesWithin(t *testing.T) {
	const usage = "GRANT USAGE ON *.* TO `u`@`localhost` IDENTIFIED BY PASSWORD '*0'"
	for grant, want := range map[string]string{
		"GRANT ALL PRIVILEGES ON `my\\_db`.* TO `u`@`%`": "ALL",
		"GRANT SELECT, INSERT ON `my_db`.* TO `u`@`%`":   "SELECT, INSERT",
		"GRANT ALL PRIVILEGES ON `my%`.* TO `u`@`%`":     "",
		"GRANT SELECT ON `other`.* TO `u`@`%`":           "",
		"GRANT SELECT ON `my_db`.`t` TO `u`@`%`":         "",
		"GRANT FILE ON *.* TO `u`@`%`":                   "",
		"GRANT `role` TO `u`@`%`":                        "",
	} {
		privileges, fits := privilegesWithin([]string{usage, grant}, []string{"my_db"})
		if privileges["my_db"] != want || fits != (want != "") {
			t.Errorf("%s: got %v, %t; want %q", grant, privileges, fits, want)
		}
	}
}
