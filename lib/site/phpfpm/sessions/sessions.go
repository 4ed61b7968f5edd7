// Package sessions manages the Redis users under which sites store their PHP sessions. It is apart from package
// phpfpm so that only iwx-site links the Redis client.
package sessions

import (
	"context"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"

	"iwx/lib/site"
	"iwx/lib/site/phpfpm"
	"iwx/lib/sys/fault"
)

// SetUsers creates the users of the sites, with the passwords that are in their pools, and deletes those of
// sites that are Deleted. It revokes all other passwords of a user, unless keeps reports that pools outside specs may
// still have them. Repeating it is safe.
func SetUsers(ctx context.Context, r *phpfpm.Redis, specs []site.Spec, keeps func(uid uint32) bool) error {
	var commands [][]any
	commandOf := map[string]int{} // One command sets all passwords of a user, whose sites can have different ones.
	for i := range specs {
		s, name := &specs[i], phpfpm.RedisUser(&specs[i].Site)
		// Take the password from the site's pool: it follows the last = in session.save_path, see Redis.SavePath.
		// It is empty if Redis does not keep the site's sessions.
		_, settings, _ := strings.Cut(s.Pool, "\nphp_value[session.save_handler] = redis\n")
		path, _, _ := strings.Cut(settings, "\"\n")
		password := path[strings.LastIndexByte(path, '=')+1:]
		switch at, seen := commandOf[name]; {
		case s.Deleted: // it may have had sessions in Redis before
			commands = append(commands, []any{"DELUSER", name})
		case password == "":
		case seen:
			commands[at] = append(commands[at], ">"+password)
		default:
			commandOf[name] = len(commands)
			command := []any{"SETUSER", name, "on", "resetkeys", "~" + name + ":*", "resetchannels", "-@all",
				// What the session handler of PHP sends. It releases its lock by a script.
				"+get", "+getex", "+set", "+setex", "+del", "+exists", "+expire", "+eval", "+evalsha"}
			if !keeps(s.UID) {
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
