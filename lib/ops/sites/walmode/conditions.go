package walmode

import (
	"context"
	"fmt"
	"slices"

	"iwx/lib/condition"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/sys/human"
)

// Warning returns the condition for a database in WAL mode of a site that still runs on several servers.
func Warning(s *site.Site, file string) condition.Condition {
	hint := "turn it off: iwx-site run " + s.Domain + " -- " + leaveWAL(file) + "\n"
	for _, p := range s.Programs { // SQLite refuses that while any other connection is open.
		if !p.Stopped {
			hint += "if it is locked, stop the " + p.String() + " until you are done: iwx-site program stop " + s.Domain + " " + p.Name + "\n"
		}
	}
	return unsafe(s.Domain, file, hint)
}

// blockedWarning is Warning with the reason why the site cannot move to the manager, and the remedy.
func blockedWarning(s *site.Site, file, why, remedy string) *condition.Condition {
	warning := Warning(s, file)
	warning.Detail += "; the site cannot move to the manager: " + why
	warning.Hint = remedy + "\n" + warning.Hint
	return &warning
}

func cronWarning(s *site.Site) *condition.Condition {
	return &condition.Condition{
		Kind: condition.KindCron, Item: s.Domain, State: "not running", Severity: condition.Warning,
		Detail: "the site runs only on the manager, where cron is not running",
		Hint:   "install and start cron on all servers: iwx-cluster-setup enable web",
	}
}

func movedNote(domains []string) condition.Condition {
	return condition.Condition{
		Kind: condition.KindSites, State: "ok", Advice: true,
		Detail: "only the manager runs " + human.JoinAtMost(domains, 5) + ", because of SQLite's WAL mode; see iwx-site-files(7)",
	}
}

// applicationWarnings returns a condition for each of the administrator's applications, unless one server gets all visitors.
func applicationWarnings(ctx context.Context, server *local.Server, applications []*finding) (list []condition.Condition, err error) {
	if len(applications) == 0 {
		return nil, nil
	}
	setup, err := server.Store.Balancing(ctx)
	if err != nil || usesOneWebServer(setup.Policies) {
		return nil, err
	}
	for _, f := range applications {
		hint := "turn it off, as the file's owner: " + leaveWAL(f.file) + "\n" +
			"or send all visitors to one server: iwx-lb edit web --one-server on\n"
		list = append(list, unsafe(f.dir, f.file, hint))
	}
	return list, nil
}

// usesOneWebServer reports whether there are web policies, and all of them send their visitors to the same single server.
func usesOneWebServer(policies []lb.Policy) bool {
	var first *lb.Policy
	for i := range policies {
		policy := &policies[i]
		if !policy.Check.Kind.Web() {
			continue
		}
		if first == nil {
			first = policy
		}
		if !policy.OneServer && len(policy.Only) != 1 || !slices.Equal(policy.Only, first.Only) {
			return false
		}
	}
	return first != nil
}

func leaveWAL(file string) string {
	return "sqlite3 " + queue.Quote(file) + " 'PRAGMA journal_mode = DELETE'"
}

func unsafe(item, file, hint string) condition.Condition {
	return condition.Condition{
		Kind: condition.KindSites, Item: item, State: "unsafe", Severity: condition.Warning,
		Detail: fmt.Sprintf("%.200q uses SQLite's WAL mode, which loses writes between servers", file),
		Hint:   hint + "set the same journal mode in the application, or use MariaDB; see iwx-site-files(7)",
	}
}
