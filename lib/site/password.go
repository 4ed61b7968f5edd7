package site

import (
	"strconv"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// passwordHash matches MD5-crypt, SHA-256-crypt and SHA-512-crypt; see crypt(5).
var passwordHash = input.Pattern(`^\$(?:1\$[!-#%-9;-~]{1,8}\$[./\w]{22}|5\$(?:rounds=([1-9]\d{3,8})\$)?[!-#%-9;-~]{1,16}\$[./\w]{43}|6\$(?:rounds=([1-9]\d{3,8})\$)?[!-#%-9;-~]{1,16}\$[./\w]{86})$`)

// maxRounds keeps a hash below a tenth of a second. A server checks one password at a time.
const maxRounds = 100_000

// CheckPassword fails if hash cannot be the Password of a site. The error does not quote it: it may be a password.
func CheckPassword(hash string) error {
	found := passwordHash().FindStringSubmatch(hash)
	if found == nil {
		return fault.Hint(fault.New(fault.Usage, "the SFTP password is not a complete hash that begins with $6$, $5$ or $1$"),
			"copy the second field of shadow(5), in single quotes, or set the password itself")
	}
	if rounds, _ := strconv.Atoi(found[1] + found[2]); rounds > maxRounds {
		return fault.New(fault.Usage, "the hash of the SFTP password has %d rounds; the limit is %d", rounds, maxRounds)
	}
	return nil
}
