package phpfpm

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"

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

// userOf returns the name of a site's user in Redis, which its keys begin with.
func userOf(s *site.Site) string { return "iwx-" + s.User }

// SavePath returns the site's session.save_path, with the password of its user. No other site has had the
// same id, so a former customer does not know the password.
func (r *Redis) SavePath(s *site.Site) string {
	password := hmac.New(sha256.New, []byte(r.Password))
	fmt.Fprintf(password, "sessions of %s %d", s.User, s.UID)
	return fmt.Sprintf("tcp://%s?timeout=2&read_timeout=5&prefix=%s:&auth[]=%[2]s&auth[]=%x", r.Address, userOf(s), password.Sum(nil))
}

// SetUsers creates the users of the sites, with the passwords that are in their pools, and deletes those of
// sites that are Deleted. If hasFormerPool reports that a server may still use the former pool of a site, the
// former passwords stay valid too. Repeating it is safe.
func (r *Redis) SetUsers(ctx context.Context, specs []site.Spec, hasFormerPool func(domain string) bool) error {
	var commands [][]any
	for i := range specs {
		s, name := &specs[i], userOf(&specs[i].Site)
		// Take the password from the site's pool: it follows the last = in session.save_path, see SavePath.
		// It is empty if Redis does not keep the site's sessions.
		_, settings, _ := strings.Cut(s.Pool, "\nphp_value[session.save_handler] = redis\n")
		path, _, _ := strings.Cut(settings, "\"\n")
		password := path[strings.LastIndexByte(path, '=')+1:]
		switch {
		case s.Deleted: // it may have had sessions in Redis before
			commands = append(commands, []any{"DELUSER", name})
		case password == "":
		default:
			command := []any{"SETUSER", name, "on", "resetkeys", "~" + name + ":*", "resetchannels", "-@all",
				// What the session handler of PHP sends. It releases its lock by a script.
				"+get", "+getex", "+set", "+setex", "+del", "+exists", "+expire", "+eval", "+evalsha"}
			if !hasFormerPool(s.Domain) {
				command = append(command, "resetpass")
			}
			commands = append(commands, append(command, ">"+password))
		}
	}
	if commands == nil {
		return nil
	}
	const limit = 5 * time.Second // of each answer
	conn, err := redis.DialContext(ctx, "tcp", r.Address, redis.DialUsername(r.User), redis.DialPassword(r.Password),
		redis.DialConnectTimeout(limit), redis.DialReadTimeout(limit), redis.DialWriteTimeout(limit))
	if err != nil {
		return fault.New(fault.Failed, "Redis at %s: %w", r.Address, err)
	}
	defer conn.Close()
	for _, command := range commands {
		if _, err := redis.DoContext(conn, ctx, "ACL", command...); err != nil {
			return fault.New(fault.Failed, "Redis at %s: user %s: %w", r.Address, command[1], err)
		}
	}

	// Save the users so that they survive a restart: in the ACL file if Redis has one, else in redis.conf.
	if _, err := redis.DoContext(conn, ctx, "ACL", "SAVE"); err == nil {
		return nil
	}
	if _, err := redis.DoContext(conn, ctx, "CONFIG", "REWRITE"); err != nil {
		return fault.Hint(fault.New(fault.Failed, "Redis at %s would lose the site users when it restarts: %w", r.Address, err), "set aclfile in redis.conf")
	}
	return nil
}
