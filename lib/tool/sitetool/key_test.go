package sitetool

import (
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"
)

// publicKey returns the line of a public key without its comment.
func publicKey(t *testing.T, n int) string {
	t.Helper()
	seed := make([]byte, ed25519.SeedSize)
	binary.BigEndian.PutUint64(seed, uint64(n))
	key, err := ssh.NewPublicKey(ed25519.NewKeyFromSeed(seed).Public())
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key)))
}

// TestReadKeys: no key of a file gets lost, however its lines are broken.
func TestReadKeys(t *testing.T) {
	one, two := publicKey(t, 1), publicKey(t, 2)
	for name, tt := range map[string]struct{ text, comments string }{
		"a line each":            {one + " a\n" + two + " b\n", "a,b"},
		"one line":               {one + " a " + two + " b", "a,b"},
		"one line, no comments":  {one + " " + two, ","},
		"comments of many words": {one + " key of a " + two + " ssh-key b\n", "key of a,ssh-key b"},
		"twice":                  {one + " a\n" + two + " b\n" + one + " c\n", "a,b"},
		"wrapped":                {one[:40] + "\n" + one[40:60] + "\n" + one[60:] + " a\n" + two[:76] + "\n" + two[76:] + "\n", "a,"},
		"wrapped at the spaces":  {strings.Replace(one, " ", "\n", 1) + "\na@laptop\n\n" + two + " b", "a@laptop,b"},
		"no-break spaces":        {strings.Replace(one, " ", "\u00a0", 1) + "\u00a0a\n# " + one + " c\n" + two + " b", "a,b"},
	} {
		keys, err := readKeys(t.Context(), "file", tt.text)
		if err != nil || len(keys) != 2 {
			t.Errorf("%s: %d keys, %v", name, len(keys), err)
			continue
		}
		if got := keys[0].Comment + "," + keys[1].Comment; got != tt.comments || !strings.HasPrefix(keys[0].Line, one) || !strings.HasPrefix(keys[1].Line, two) {
			t.Errorf("%s: %q\n%s\n%s", name, got, keys[0].Line, keys[1].Line)
		}
	}
	for text, want := range map[string]string{
		one + " a\nno key":                    `file:2: "no key" is not an SSH public key`,
		one + "\n" + two[12:]:                 `file:2: "` + two[12:52] + `" is not an SSH public key`,
		one + "\ncommand=\"id\" " + two:       "file:2: the key has options",
		"\n" + one[:60] + "\n\n" + two + " b": "file:2: ",
	} {
		if _, err := readKeys(t.Context(), "file", text); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: %v", text, err)
		}
	}

	var many strings.Builder
	for n := range 51 {
		fmt.Fprintln(&many, publicKey(t, n))
	}
	if _, err := readKeys(t.Context(), "file", many.String()); err == nil || err.Error() != "file contains 51 keys; the limit per site is 50" {
		t.Error(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := readKeys(ctx, "file", one); err != context.Canceled {
		t.Error(err)
	}
}
