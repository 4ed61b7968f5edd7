package crontab

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"

	"iwx/lib/site"
	"iwx/lib/site/job"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// A Source is one of a site's two crontabs: its own, or the one that all sites of its user share.
type Source struct {
	*site.Site
	Own bool
}

// Of returns the crontabs that a site has.
func Of(s *site.Site) []Source {
	return lists.Filter([]Source{{s, false}, {s, true}}, func(c Source) bool { return *c.Text() != "" })
}

// Text returns the field of the site that holds the crontab.
func (s Source) Text() *string {
	if s.Own {
		return &s.OwnCrontab
	}
	return &s.Crontab
}

// IsHeld reports whether the jobs wait for the administrator after an import.
func (s Source) IsHeld() bool {
	if s.Own {
		return s.OwnCrontabHeld
	}
	return s.CrontabHeld
}

// ID identifies the crontab in file names. It survives a rename of the site, and with it the locks of running jobs.
func (s Source) ID() string {
	if s.Own { // No user name begins with a digit.
		return fmt.Sprintf("%d-%s", s.CreatedAt.UnixNano(), s.User)
	}
	return s.User
}

// Log returns the path of the file with the output of the jobs.
func (s Source) Log(root string) string {
	return filepath.Join("/", root, s.Home, job.Dir, s.ID()+".log")
}

// Parse parses the crontab, names its jobs, and decides which of them overlap.
//
// A name is a hash of the command, so that it stays the same if the rest is edited while the job runs. Only a repeated
// command adds more to the hash. Names from version 0.1 must not change, or an upgrade would start workers twice.
func (s Source) Parse() (*Table, error) {
	if *s.Text() == "" {
		return &Table{}, nil
	}
	t, err := Parse("crontab of "+s.Domain, *s.Text())
	if err != nil {
		return nil, err
	}
	variables, seen := map[string]string{}, map[string]int{}
	for i, line := range t.lines {
		switch l := line.(type) {
		case setting:
			variables[l.name] = l.value
		case Job:
			key := []byte(l.Command)
			if seen[l.Command]++; seen[l.Command] > 1 {
				key, _ = json.Marshal([]any{l.Command, variables}) // Maps are sorted.
			}
			whole := l.Schedule + "\n" + string(key)
			if seen[whole]++; seen[whole] > 1 {
				key = fmt.Appendln(nil, whole, seen[whole])
			}
			if s.Own {
				key = append(key, "\n"+s.ID()...)
			}
			l.Name = fmt.Sprintf("%.8x", sha256.Sum256(key))
			l.Overlap = variables[job.OverlapVar] == "yes" || variables[job.OverlapVar] == "" && isScheduler(l.Command)
			t.lines[i] = l
		}
	}
	return t, nil
}

var (
	simpleCommand = input.Pattern(`(>&|&>|[^;&|])+`)
	scheduler     = input.Pattern(`\bartisan['"]?\s+(-\S+\s+)*['"]?schedule:run($|[\s'")>&])`)
	companion     = input.Pattern(`^(\S*sh -l?c ['"])?[\s(]*(\S*/)?(cd|\.|source|export|umask|sleep|test|\[|true|echo|date|tee|grep|logger|curl|wget)($|\s)`)
)

// isScheduler reports whether a command runs Laravel's scheduler, which loses the tasks of any minute in which it does
// not start. A line that also has a loop or another program may rely on being skipped, and does not count.
func isScheduler(command string) bool {
	return scheduler().MatchString(command) && !slices.ContainsFunc(simpleCommand().FindAllString(command, -1), func(part string) bool {
		return !scheduler().MatchString(part) && !companion().MatchString(part)
	})
}
