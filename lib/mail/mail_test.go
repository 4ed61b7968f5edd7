package mail

import (
	"os/exec"
	"strings"
	"testing"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/testenv"
)

// TestParse: each spelling of an address becomes the same text, and the error for another text names it.
func TestParse(t *testing.T) {
	for _, tt := range []struct{ text, want, fails string }{
		{text: "ann@example.org", want: "ann@example.org"},
		{text: " Ann@Example.ORG. ", want: "ann@example.org"},
		{text: `"Ann"@example.org`, want: "ann@example.org"},
		{text: "Ann Other <ann@example.org>", want: "ann@example.org"},
		{text: "mailto:ann@example.org", want: "ann@example.org"},
		{text: "ann@Bücher.example", want: "ann@xn--bcher-kva.example"},
		{text: "ann+lists@example.org", want: "ann+lists@example.org"},
		{text: "o'neil/x@example.org", want: "o'neil/x@example.org"},
		{text: "ann", fails: "it has no @"},
		{text: "@example.org", fails: "nothing is before the @"},
		{text: `""@example.org`, fails: "nothing is before the @"},
		{text: `"`, fails: "it has no @"},
		{text: `"@example.org`, fails: `'"' may not be before the @`},
		{text: `"ann other"@example.org`, fails: `' ' may not be before the @`},
		{text: "änn@example.org", fails: "'ä' may not be before the @"},
		{text: "ann@bob@example.org", fails: "'@' may not be before the @"},
		{text: "ann,bob@example.org", fails: "',' may not be before the @"},
		{text: ".ann@example.org", fails: "a dot stands between"},
		{text: "a..b@example.org", fails: "a dot stands between"},
		{text: "ann@", fails: "nothing is after the @"},
		{text: "ann@localhost", fails: "is not a domain: it has one label only"},
		{text: "ann@[192.0.2.1]", fails: "is not a domain"},
		{text: strings.Repeat("a", 65) + "@example.org", fails: "it is longer than"},
	} {
		got, err := Parse(tt.text)
		if got != tt.want || (err == nil) != (tt.fails == "") || err != nil && (!strings.Contains(err.Error(), tt.fails) || fault.HintOf(err) == "") {
			t.Errorf("%q: %q, %v; want %q %q", tt.text, got, err, tt.want, tt.fails)
		}
	}
}

// TestParseOwn: an address of the cluster is also a directory and a login.
func TestParseOwn(t *testing.T) {
	for text, fails := range map[string]string{
		"Ann.O-ther_2@example.org": "",
		"ann+lists@example.org":    "its mail goes to ann@example.org",
		"o'neil@example.org":       `"'" may not be in an address of this cluster`,
		"a/b@example.org":          `may not be in an address of this cluster`,
		"+@example.org":            `"+" may not be in an address of this cluster`,
	} {
		if _, err := ParseOwn(text); (err == nil) != (fails == "") || err != nil && !strings.Contains(err.Error(), fails) {
			t.Errorf("%q: %v, want %q", text, err, fails)
		}
	}
}

// TestHash: Dovecot accepts the password for its hash, and no other.
func TestHash(t *testing.T) {
	testenv.Need(t, "openssl", "doveadm")
	const password = "correct hörse: battery $6$"
	hash, err := Hash(t.Context(), password)
	if err != nil || strings.Contains(hash, "horse") {
		t.Fatal(hash, err)
	}
	for typed, right := range map[string]bool{password: true, "something else": false} {
		if out, err := exec.Command("doveadm", "-O", "pw", "-t", hash, "-p", typed).CombinedOutput(); (err == nil) != right {
			t.Errorf("%q: %v %s", typed, err, out)
		}
	}
	for bad, want := range map[string]string{"": "empty", "x": "shorter than 8", "with\tcontrol": "nobody can type", strings.Repeat("x", 129): "longer than 128"} {
		if _, err := Hash(t.Context(), bad); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

// TestParseHash: hashes of other panels get their scheme. A password is not taken for one, nor a text
// that would add a field to the password file.
func TestParseHash(t *testing.T) {
	const rest = "saltsalt$abcdefghijklmnopqrstuv"
	for text, want := range map[string]string{
		"$6$" + rest + "\n":                        "{SHA512-CRYPT}$6$" + rest,
		"{sha512-crypt}$6$" + rest:                 "{SHA512-CRYPT}$6$" + rest,
		"{CRYPT}$1$" + rest:                        "{MD5-CRYPT}$1$" + rest,
		"{BLF-CRYPT}$2y$05$" + rest:                "{BLF-CRYPT}$2y$05$" + rest,
		"$6$" + rest + ":0:0":                      "",
		"$6$" + rest + "\nbob@example.org:{PLAIN}": "",
		"{PLAIN}secret-and-long-enough-to-match":   "",
		"correct horse":                            "",
	} {
		if got, err := ParseHash(text); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
}
