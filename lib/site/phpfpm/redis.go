package phpfpm

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// Redis keeps the sessions of sites. Each site has a user there, who reaches its own sessions alone:
// redis.io/docs/latest/operate/oss_and_stack/management/security/acl.
type Redis struct {
	Address  string // host:port
	User     string // who makes the users of sites
	Password string
}

// ParseLogin sets User and Password from a text of the form "NAME PASSWORD". It refuses a short password.
func (r *Redis) ParseLogin(text []byte) error {
	const shortest = 20 // characters: the passwords of sites are derived from it, and customers know theirs
	words := bytes.Fields(text)
	switch {
	case len(words) != 2:
		return fault.New(fault.Usage, "expected \"USER PASSWORD\"")
	case len(words[1]) < shortest:
		return fault.Hint(fault.New(fault.Usage, "its password is shorter than %d characters, so customers could guess it", shortest), "to generate one: openssl rand -hex 24")
	}
	r.User, r.Password = string(words[0]), string(words[1])
	return nil
}

// RedisUser returns the name of a site's user in Redis, which its keys begin with.
func RedisUser(s *site.Site) string { return "iwx-" + s.User }

// SavePath returns the site's session.save_path, with the password of its user. No other site has had the
// same id, so a former customer does not know the password.
func (r *Redis) SavePath(s *site.Site) string {
	password := hmac.New(sha256.New, []byte(r.Password))
	fmt.Fprintf(password, "sessions of %s %d", s.User, s.UID)
	return fmt.Sprintf("tcp://%s?timeout=2&read_timeout=5&prefix=%s:&auth[]=%[2]s&auth[]=%x", r.Address, RedisUser(s), password.Sum(nil))
}
