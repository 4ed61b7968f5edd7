package accountlist

import (
	"fmt"
	"strings"
	"testing"
)

// TestParse: each way to export a list gives the same accounts, or an error that names the cause. In the texts,
// HASH stands for a whole hash.
func TestParse(t *testing.T) {
	hash := "$6$saltsalt$" + strings.Repeat("a", 86)
	const argon2 = "$argon2id$v=19$m=65536,t=3,p=1$c2FsdHNhbHQ$aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
	for _, tt := range []struct {
		name, text string
		options    Options
		want       string
	}{
		{name: "Dovecot", text: "# users\n\nAnn@example.org:{SHA512-CRYPT}HASH:5000:5000:Other, Ann:/home/ann::userdb_quota_rule=*:storage=1G nologin=y\n", want: "ann@example.org 1073741824 suspended"},
		{name: "Dovecot's kilobytes", text: "ann@example.org:HASH::::::userdb_quota_rule=*:storage=1024:messages=9 allow_nets=::1", want: "ann@example.org 1048576; ignored allow_nets,userdb_quota_rule messages"},
		{name: "Dovecot 2.4", text: "ann@example.org:HASH::::::userdb_quota_storage_size=2M", want: "ann@example.org 2097152"},
		{name: "Dovecot's plain text", text: "ann@example.org:{PLAIN}a b|c::", want: `ann@example.org "a b|c"`},
		{name: "shadow", text: "ann:HASH:19000::::::\nbob:!!HASH:19000:0:99999:7:::\neve:*LOCKED*HASH:19000::::::\nold:abcdefghijklm:1::::::", options: Options{Domain: "example.org"},
			want: "ann@example.org; bob@example.org suspended; eve@example.org suspended; old@example.org"},
		{name: "shadow without a domain", text: "ann:HASH:19000::::::", want: "1: the name has no domain"},
		{name: "bars", text: "o'brien@example.org|HASH\nbob@example.org|" + argon2, want: "o'brien@example.org; bob@example.org"},
		{name: "CSV", text: "ann@example.org,HASH,\"1,5 GB\"\nbob@example.org, \"" + argon2 + "\"\n,,\n", want: "ann@example.org 1610612736; bob@example.org"},
		{name: "CSV from Excel", text: "sep=;\nann@example.org;HASH", want: "ann@example.org"},
		{name: "title and header", text: "Accounts;;\n;;\nName;Quota (MB);E-Mail;Password;Active\nAnn;500;ann@example.org;HASH;no\nBob;unlimited;bob@example.org;HASH;TRUE",
			want: "ann@example.org 524288000 suspended; bob@example.org; ignored Name"},
		{name: "tabs", text: "user\tdomain\thash\tquota\nann\texample.org\tHASH\t", want: "ann@example.org"},
		{name: "quota without a unit", text: "address,password,quota\nann@example.org,HASH,500", want: "2: quota 500 has no unit"},
		{name: "thousands", text: "address;password;quota MB\nann@example.org;HASH;1.024", want: `2: quota "1.024" is not a valid size`},
		{name: "huge quota", text: "ann@example.org,HASH,9999999999T", want: "1: quota 9999999999T is too large"},
		{name: "two quotas", text: "address,password,quota,disk quota\nann@example.org,HASH,1G,2G", want: `1: the columns "quota" and "disk quota" have the same meaning`},
		{name: "plain text", text: "Email,Password\nann@example.org,\"!a,b\"\"c\"\nbob@example.org,HASH", options: Options{Plain: true}, want: `ann@example.org "!a,b\"c"; bob@example.org`},
		{name: "plain text with colons", text: "ann@example.org:a:b", options: Options{Plain: true}, want: `ann@example.org "a:b"`},
		{name: "plain text in a passwd-file", text: "ann@example.org:secret:5000:5000::/home::userdb_quota_rule=*:bytes=7M nologin\nbob@example.org:pw:::::::", options: Options{Plain: true},
			want: `ann@example.org "secret" 7340032 suspended; bob@example.org "pw"`},
		{name: "hash among plain text", text: "ann@example.org|!HASH|", options: Options{Plain: true}, want: "ann@example.org suspended"},
		{name: "unquoted comma", text: "Email,Password\nann@example.org,a,b", options: Options{Plain: true}, want: "2: the row has more cells than the header"},
		{name: "plain text unannounced", text: "Email,Password\nann@example.org,correct-horse", want: "2: this is not a password hash"},
		{name: "truncated", text: "ann@example.org:" + hash[:60], want: "1: the SHA512-CRYPT hash is truncated or damaged"},
		{name: "no password", text: "ann@example.org::1:1", want: "1: ann@example.org has no password"},
		{name: "open quote", text: "ann@example.org,HASH\nbob@example.org,\"HASH\n", want: `ann@example.org; 2: invalid CSV: extraneous or missing " in quoted-field`},
	} {
		list, ignored := Parse(strings.ReplaceAll(tt.text, "HASH", hash), tt.options)
		var got []string
		for _, e := range list {
			text := e.Name
			if e.Password != "" {
				text += fmt.Sprintf(" %q", e.Password)
			} else if e.Hash == "" {
				text += " without a hash"
			}
			if e.Quota != 0 {
				text += fmt.Sprint(" ", e.Quota)
			}
			if e.Suspended {
				text += " suspended"
			}
			if e.Err != nil {
				text, ignored = fmt.Sprintf("%d: %v", e.Line, e.Err), nil
			}
			got = append(got, text)
		}
		if ignored != nil {
			got = append(got, "ignored "+strings.Join(ignored, ","))
		}
		if got := strings.Join(got, "; "); got != tt.want {
			t.Errorf("%s:\n got %s\nwant %s", tt.name, got, tt.want)
		}
	}
}

// FuzzParse: no list makes Parse panic, or yields a hash that could add a field to a password file.
func FuzzParse(f *testing.F) {
	f.Add("address;password;quota MB\nann@example.org;{SHA}" + strings.Repeat("a", 40) + ";1,5")
	f.Add("ann:abcdefghijklm:1::::::\nbob|{PLAIN}x|userdb_quota_rule=*:bytes=1")
	f.Fuzz(func(t *testing.T, text string) {
		list, _ := Parse(text, Options{Domain: "example.org"})
		for _, e := range list {
			if e.Err == nil && (e.Hash+e.Password == "" || strings.ContainsAny(e.Name+e.Hash, ":\n") || e.Quota < 0) {
				t.Errorf("%+v", e)
			}
		}
	})
}
