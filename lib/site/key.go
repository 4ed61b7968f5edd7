package site

import (
	"crypto/rsa"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/crypto/ssh"

	"iwx/lib/sys/fault"
)

// MaxKeys is the number of keys that a site can have.
const MaxKeys = 50

// Key is a public key with which the user of a site logs in by SSH.
type Key struct {
	Type        string // "ssh-ed25519"
	Fingerprint string // "SHA256:…", as ssh-keygen -l prints it
	Comment     string // "" for none
	Line        string // with type, key and comment: authorized_keys(5)
}

// ParseKey parses a public SSH key, a line as in id_ed25519.pub. It refuses options, unusual types and weak
// keys, and shortens the comment to 100 bytes of printable text. Parsing the Line of the result returns the
// same key.
func ParseKey(line string) (Key, error) {
	public, comment, options, _, err := ssh.ParseAuthorizedKey([]byte(line))
	switch {
	case err != nil || strings.ContainsAny(line, "\r\n"):
		return Key{}, fault.Hint(fault.New(fault.Usage, "%.40q is not an SSH public key", line), "expected a line like the one in ~/.ssh/id_ed25519.pub")
	case len(options) > 0:
		return Key{}, fault.New(fault.Usage, "the key has options (%.40q), which are not allowed for site keys", strings.Join(options, ","))
	}
	// Take what sshd accepts from all of its versions.
	const minRSA = 2048 // bits
	known := []string{ssh.KeyAlgoED25519, ssh.KeyAlgoRSA, ssh.KeyAlgoECDSA256, ssh.KeyAlgoECDSA384, ssh.KeyAlgoECDSA521, ssh.KeyAlgoSKED25519, ssh.KeyAlgoSKECDSA256}
	if !slices.Contains(known, public.Type()) {
		return Key{}, fault.Hint(fault.New(fault.Usage, "sshd does not accept keys of type %s", public.Type()), "generate a new one: ssh-keygen -t ed25519")
	}
	if crypto, is := public.(ssh.CryptoPublicKey); is {
		if key, is := crypto.CryptoPublicKey().(*rsa.PublicKey); is && key.N.BitLen() < minRSA {
			return Key{}, fault.Hint(fault.New(fault.Usage, "an RSA key of %d bits is too weak; the minimum is %d", key.N.BitLen(), minRSA), "generate a new one: ssh-keygen -t ed25519")
		}
	}
	const longest = 100 // bytes of a comment
	comment = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) || r == unicode.ReplacementChar {
			return -1
		}
		return r
	}, comment)
	comment = strings.TrimSpace(strings.ToValidUTF8(comment[:min(len(comment), longest)], ""))
	line = strings.TrimSpace(strings.TrimSpace(string(ssh.MarshalAuthorizedKey(public))) + " " + comment)
	return Key{public.Type(), ssh.FingerprintSHA256(public), comment, line}, nil
}
