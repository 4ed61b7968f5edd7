package document

import (
	"strings"
	"testing"

	"iwx/lib/archive"
	"iwx/lib/mail"
)

func TestInitialHash(t *testing.T) {
	const hash = "$6$saltsalt$K7UFl//Wp07xMvFGF5CNr3JVL52HTe9O9C8NXwEvinkuKFSKIlvZQXSwQoNHq5D.BYsXc7IkvOpvWCBRDof1g1"
	have := &archive.Account{Version: 1, User: "ann", Addresses: []mail.Address{{Name: "old@a.example", Hash: "changed since"}}}
	for fields, want := range map[string]string{
		`name = "new@a.example", initial_hash = "HASH"`:                hash,
		`name = "old@a.example", initial_hash = "HASH"`:                "changed since",
		`name = "old@a.example", hash = "HASH"`:                        hash,
		`name = "old@a.example", initial_hash = "HASH", hash = "HASH"`: "initial_hash: expected either",
		`name = "old@a.example", initial_hash = "secret"`:              "addresses[old@a.example].initial_hash: ",
		`name = "new@a.example", initial_hash = 1`:                     "initial_hash: expected a string",
	} {
		list, err := Parse("ann.toml", []byte("user = \"ann\"\naddresses = [{"+strings.ReplaceAll(fields, "HASH", hash)+"}]"))
		if err != nil {
			t.Fatal(err)
		}
		account, err := list[0].Over(have, nil)
		got := account.Addresses[0].Hash
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", fields, got, want)
		}
	}
}
