package mail

import (
	"cmp"
	"encoding/base64"
	"encoding/hex"
	"regexp"
	"slices"
	"strings"
	"sync"

	"iwx/lib/sys/fault"
)

// maxHash limits a hash, in bytes. The longest in use, salted SHA-512 in hex, has about 170.
const maxHash = 255

// A format is one way to write a hash as text. No format allows a colon or a line break, which mean something in
// Dovecot's password file.
type format struct {
	scheme  string   // Dovecot's name
	labels  []string // other schemes that such a hash may be labelled with; "" for none
	prefix  string   // begins the hash, even a truncated one
	pattern *regexp.Regexp
}

// formats returns the formats of crypt(5) and the others that are more than an encoded digest.
var formats = sync.OnceValue(func() []format {
	crypt := []string{"", "CRYPT", "SHA512-CRYPT", "SHA256-CRYPT", "MD5-CRYPT", "BLF-CRYPT", "MD5"}
	parts := strings.NewReplacer("CRYPT", `[./0-9A-Za-z]`, "SALT", `[./0-9A-Za-z+=_-]`, "B64", `[+/0-9A-Za-z]`)
	f := func(scheme string, labels []string, prefix, rest string) format {
		return format{scheme, labels, prefix, regexp.MustCompile("^" + regexp.QuoteMeta(prefix) + parts.Replace(rest) + "$")}
	}
	const argon2 = `v=\d+\$m=\d+,t=\d+,p=\d+\$B64+\$(B64{22}|B64{43}|B64{86})`
	return []format{
		f("SHA512-CRYPT", crypt, "$6$", `(rounds=\d+\$)?SALT*\$CRYPT{86}`),
		f("SHA256-CRYPT", crypt, "$5$", `(rounds=\d+\$)?SALT*\$CRYPT{43}`),
		f("MD5-CRYPT", crypt, "$1$", `SALT*\$CRYPT{22}`),
		f("BLF-CRYPT", crypt, "$2", `[abxy]\$\d\d\$CRYPT{53}`),
		f("CRYPT", crypt, "$y$", `CRYPT+\$CRYPT*\$CRYPT{43}`),
		f("CRYPT", crypt, "$gy$", `CRYPT+\$CRYPT*\$CRYPT{43}`),
		f("CRYPT", crypt, "$7$", `CRYPT+\$CRYPT{43}`),
		f("ARGON2ID", []string{"", "ARGON2"}, "$argon2id$", argon2),
		f("ARGON2I", []string{"", "ARGON2"}, "$argon2i$", argon2),
		f("PBKDF2", nil, "$1$", `SALT+\$\d+\$[0-9a-fA-F]{40}`),
		f("SCRAM-SHA-1", nil, "", `\d+,B64+=*,B64{27}=,B64{27}=`),
		f("SCRAM-SHA-256", nil, "", `\d+,B64+=*,B64{43}=,B64{43}=`),
		f("CRYPT", []string{"DES-CRYPT"}, "", `(CRYPT{13}|_CRYPT{19})`),
		f("OTP", nil, "", `(md4|md5|sha1) \d+ \w+ [0-9a-fA-F]{16}`),
	}
})

// digestSize returns the length in bytes of a scheme's digest, 0 if it has none, and whether a salt follows it.
func digestSize(scheme string) (size int, salted bool) {
	switch scheme {
	case "MD5", "PLAIN-MD5", "LDAP-MD5", "DIGEST-MD5", "PLAIN-MD4", "NTLM", "LANMAN", "RPA", "SMD5":
		size = 16
	case "SHA", "SHA1", "SSHA":
		size = 20
	case "SHA256", "CRAM-MD5", "HMAC-MD5", "SSHA256":
		size = 32
	case "SHA512", "SSHA512":
		size = 64
	}
	return size, scheme == "SMD5" || strings.HasPrefix(scheme, "SSHA")
}

// ParseHash reads a password hash from another server, as Dovecot writes it, "{SSHA256}…", or as shadow(5) does,
// "$6$…". It returns the hash with its scheme, and fails for one that is truncated. No error quotes the text, which
// may be a password.
func ParseHash(text string) (string, error) {
	label, encoding, hash := splitHash(strings.TrimSpace(text))
	expected := ""
	for _, f := range formats() {
		if label != f.scheme && !slices.Contains(f.labels, label) {
			continue
		}
		if f.pattern.MatchString(hash) && encoding == "" && len(hash) <= maxHash {
			return "{" + f.scheme + "}" + hash, nil
		}
		if expected == "" && (label != "" || strings.HasPrefix(hash, f.prefix)) {
			expected = cmp.Or(label, f.scheme)
		}
	}
	if size, salted := digestSize(label); size > 0 {
		if len(hash) <= maxHash && isDigest(hash, encoding, size, salted) {
			return "{" + strings.TrimSuffix(label+"."+encoding, ".") + "}" + hash, nil
		}
		expected = label
	}
	if expected == "" {
		return "", fault.Hint(fault.New(fault.Usage, "this is not a password hash"), "a hash begins with its scheme, such as {SHA512-CRYPT}, {SSHA256}, $6$ or $2y$")
	}
	return "", fault.Hint(fault.New(fault.Usage, "the %s hash is truncated or damaged", expected), "export it again; in a shell, put it in single quotes")
}

// splitHash splits "{SSHA.hex}3f…" into "SSHA", "HEX" and "3f…".
func splitHash(text string) (scheme, encoding, hash string) {
	label, hash, found := strings.Cut(text, "}")
	if !found || !strings.HasPrefix(label, "{") {
		return "", "", text
	}
	scheme, encoding, _ = strings.Cut(strings.ToUpper(label[1:]), ".")
	return scheme, encoding, hash
}

// isDigest reports whether text encodes a whole digest. Dovecot tells hex from base64 by the length, which it
// knows only if there is no salt.
func isDigest(text, encoding string, size int, salted bool) bool {
	const minSalt = 4 // bytes
	var digest []byte
	var err error
	switch {
	case strings.ContainsAny(text, "\r\n"): // package base64 skips them
		return false
	case encoding == "HEX", encoding == "" && !salted && len(text) == 2*size:
		digest, err = hex.DecodeString(text)
	case encoding == "", encoding == "B64", encoding == "BASE64":
		digest, err = base64.StdEncoding.DecodeString(text)
	}
	return err == nil && (!salted && len(digest) == size || salted && len(digest) >= size+minSalt)
}

// Scheme returns the scheme of a hash that ParseHash has returned.
func Scheme(hash string) string {
	scheme, _, _ := splitHash(hash)
	return scheme
}

// Plaintext returns the password in a text such as "{PLAIN}secret", which Dovecot accepts in place of a hash.
func Plaintext(text string) (password string, found bool) {
	scheme, encoding, password := splitHash(text)
	return password, encoding == "" && slices.Contains([]string{"PLAIN", "CLEAR", "CLEARTEXT"}, scheme)
}
