package mail

import (
	"context"
	"strings"
	"unicode"
	"unicode/utf8"

	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
)

// Lengths of a password, in characters: NIST SP 800-63B §5.1.1.2.
const (
	minPassword = 8
	maxPassword = 128
)

// Hash checks a new password and returns its hash, as Dovecot reads it.
func Hash(ctx context.Context, password string) (string, error) {
	if password != "" && utf8.RuneCountInString(password) < minPassword {
		return "", fault.Hint(fault.New(fault.Usage, "the password is shorter than %d characters", minPassword), "a few random words are easy to type on a phone")
	}
	return Rehash(ctx, password, "")
}

// Rehash is Hash for a password that is already in use, and so may be short. It takes the salt from the hash
// former if it can, so the result equals former exactly if that came from here and the password is the same.
func Rehash(ctx context.Context, password, former string) (string, error) {
	switch {
	case password == "":
		return "", fault.New(fault.Usage, "the password is empty")
	case utf8.RuneCountInString(password) > maxPassword:
		return "", fault.New(fault.Usage, "the password is longer than %d characters", maxPassword)
	case !utf8.ValidString(password) || strings.ContainsFunc(password, unicode.IsControl):
		return "", fault.New(fault.Usage, "the password contains a control character or is not UTF-8")
	}
	args := []string{"passwd", "-6", "-stdin"}
	if parts := strings.Split(former, "$"); len(parts) == 4 && parts[1] == "6" && parts[2] != "" {
		args = append(args, "-salt", parts[2])
	}
	out, err := command.Filter(ctx, password+"\n", "openssl", args...) // Dovecot needs OpenSSL too
	if err != nil {
		return "", err
	}
	return ParseHash(out)
}

// PasswordPort is the TCP port on which the manager accepts password changes from webmail.
const PasswordPort = 2483
