package sites

import (
	"crypto/sha1"
	"fmt"
	"testing"
)

func TestRestoredFileKeepsThePresentPassword(t *testing.T) {
	hashes := map[string]string{}
	for user, password := range map[string]string{"ann_wp": "n3w!pw", "ann_ro": "still-good", "ann_bad": "{${phpinfo()}}"} {
		once := sha1.Sum([]byte(password))
		hashes[user] = fmt.Sprintf("*%X", sha1.Sum(once[:]))
	}
	for _, tt := range []struct{ name, restored, previous, want string }{
		{"PHP", "define('DB_PASSWORD', 'old');\n", "evil();\ndefine('DB_PASSWORD', 'n3w!pw');\n", "define('DB_PASSWORD', 'n3w!pw');\n"},
		{"variables", "A=1\nDB_PASSWORD=old\n", "DB_PASSWORD=n3w!pw\nA=2\n", "A=1\nDB_PASSWORD=n3w!pw\n"},
		{"URL", `URL="mysql://ann_wp:old@db/x"`, `URL="mysql://ann_wp:n3w!pw@db/x"`, `URL="mysql://ann_wp:n3w!pw@db/x"`},
		{"second of two", "'pass' => 'a',\n'pass' => 'b',\n", "'pass' => 'c',\n'pass' => 'n3w!pw',\n", "'pass' => 'a',\n'pass' => 'n3w!pw',\n"},
		{"one of two is gone", "'pass' => 'a',\n'pass' => 'b',\n", "'pass' => 'n3w!pw',\n", ""},
		{"the old one works", "PASSWORD=still-good\n", "PASSWORD=n3w!pw\n", ""},
		{"the previous one is wrong", "PASSWORD=old\n", "PASSWORD=typo\n", ""},
		{"another login", "USER=gone\nPASSWORD=old\n", "USER=ann_wp\nPASSWORD=n3w!pw\n", ""},
		{"code on that line", "$pass = 'old';\n", "$pass = 'n3w!pw'; evil();\n", ""},
		{"code as the password", `$pass = "old";`, `$pass = "{${phpinfo()}}";`, ""},
		{"no password there", "require 'a.php';\n", "require 'n3w!pw';\n", ""},
	} {
		text, passwords := withPasswordsOf([]byte(tt.restored), []byte(tt.previous), hashes)
		want, changes := tt.want, tt.want != ""
		if !changes {
			want = tt.restored
		}
		if string(text) != want || (passwords != nil) != changes {
			t.Errorf("%s: got %q with %q, want %q", tt.name, text, passwords, want)
		}
	}
}
