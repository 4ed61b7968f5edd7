// Package sessions manages the Redis users under which sites store their PHP sessions. It is apart from package
// phpfpm so that only iwx-site links the Redis client.
package sessions

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"

	"iwx/lib/site"
	"iwx/lib/site/phpfpm"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// SetUsers creates the users of the sites, with the passwords that are in their pools, and deletes those of
// sites that are Deleted. It revokes all other passwords of a user, unless keeps reports that pools outside specs may
// still have them. Repeating it is safe.
func SetUsers(ctx context.Context, r *phpfpm.Redis, specs []site.Spec, keeps func(uid uint32) bool) error {
	var commands [][]any
	commandOf := map[string]int{} // One command sets all passwords of a user, whose sites can have different ones.
	for i := range specs {
		s, name := &specs[i], phpfpm.RedisUser(&specs[i].Site)
		password := passwordOf(s)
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
	conn, err := dial(ctx, r)
	if err != nil {
		return err
	}
	defer conn.Close()
	for _, command := range commands {
		_, err := redis.DoContext(conn, ctx, "ACL", command...)
		if err == nil && command[0] == "DELUSER" {
			err = deleteSessions(ctx, conn, command[1].(string))
		}
		if err != nil {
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

// deleteSessions deletes the sessions of a user, so that the next customer with that name cannot read them.
func deleteSessions(ctx context.Context, conn redis.Conn, user string) error {
	for cursor := "0"; ; {
		var keys []any
		page, err := redis.Values(redis.DoContext(conn, ctx, "SCAN", cursor, "MATCH", user+":*", "COUNT", 10000))
		if err == nil {
			_, err = redis.Scan(page, &cursor, &keys)
		}
		if err == nil && len(keys) > 0 {
			_, err = redis.DoContext(conn, ctx, "UNLINK", keys...)
		}
		if err != nil && strings.HasPrefix(err.Error(), "NOPERM") {
			return nil // A login that may only manage users has to let their sessions expire.
		}
		if err != nil || cursor == "0" {
			return err
		}
	}
}

// Check logs in as each site does, and reports those that Redis refuses.
func Check(ctx context.Context, r *phpfpm.Redis, specs []site.Spec, report *site.Report) error {
	specs = lists.Filter(specs, func(s site.Spec) bool { return !s.Suspended && !s.Deleted && passwordOf(&s) != "" })
	if specs == nil {
		return nil
	}
	conn, err := dial(ctx, r)
	if err != nil {
		return err
	}
	defer conn.Close()
	for _, s := range specs {
		_, err := redis.DoContext(conn, ctx, "AUTH", phpfpm.RedisUser(&s.Site), passwordOf(&s))
		if errors.As(err, new(redis.Error)) {
			report.Add(site.Drift{Domain: s.Domain, Description: "Redis refuses its login, so PHP cannot start sessions"})
		} else if err != nil {
			return fault.Wrap(err, "Redis at %s", r.Address)
		}
	}
	return nil
}

// passwordOf returns the password in a site's pool, or "" if Redis does not keep its sessions. It follows the last = in
// session.save_path; see Redis.SavePath.
func passwordOf(s *site.Spec) string {
	_, settings, _ := strings.Cut(s.Pool, "\nphp_value[session.save_handler] = redis\n")
	path, _, _ := strings.Cut(settings, "\"\n")
	return path[strings.LastIndexByte(path, '=')+1:]
}

func dial(ctx context.Context, r *phpfpm.Redis) (redis.Conn, error) {
	const limit = 5 * time.Second // of each answer
	conn, err := redis.DialContext(ctx, "tcp", r.Address, redis.DialUsername(r.User), redis.DialPassword(r.Password),
		redis.DialConnectTimeout(limit), redis.DialReadTimeout(limit), redis.DialWriteTimeout(limit))
	return conn, fault.Wrap(err, "Redis at %s", r.Address)
}
