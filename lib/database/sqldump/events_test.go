package sqldump

import (
	"strings"
	"testing"
)

func TestDisableEvents(t *testing.T) {
	const dumped = "DELIMITER ;;\n/*!50106 CREATE*/ /*!50117 DEFINER=`a`@`%`*/ /*!50106 EVENT `do ``it` ON SCHEDULE EVERY 1 DAY " +
		"STARTS '2020-01-01 00:00:00' ON COMPLETION NOT PRESERVE "
	tests := []struct{ name, before, status, disabled, after string }{
		{"e", "DO 1; CREATE EVENT e ON SCHEDULE EVERY 1 SECOND ", "", "DISABLE ", "DO DO 1;"},
		{"do `it", dumped, "ENABLE", "DISABLE", " DO DO 'ENABLE' */ ;;\n"},
		{"", dumped, "DISABLE ON SLAVE", "DISABLE ON SLAVE", " DO DO 1 */ ;;\n"},
		{"e", "-- a\r\ncreate definer=a@localhost event if not exists shop.e\r\non schedule every 1 day -- do\r\n", "", "DISABLE ",
			"comment 'disable' do do 1;\r\n"},
		{"", "INSERT INTO t VALUES ('\nCREATE EVENT e ON SCHEDULE EVERY 1 DAY ", "", "", "DO DO 1;');\n"},
	}
	for _, test := range tests {
		dump := test.before + test.status + test.after
		events, err := FindEvents(t.Context(), strings.NewReader(dump))
		if err != nil {
			t.Fatal(err)
		}
		names := ""
		for _, event := range events {
			names += event.Name
		}
		var got strings.Builder
		if err := DisableEvents(t.Context(), &got, strings.NewReader(dump), events); err != nil {
			t.Fatal(err)
		}
		if want := test.before + test.disabled + test.after; got.String() != want || names != test.name {
			t.Errorf("got event %q and %q, want %q and %q", names, got.String(), test.name, want)
		}
	}
}
