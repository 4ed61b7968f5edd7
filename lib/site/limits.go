package site

import (
	"cmp"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// Limits apply to all processes of a site's user, on each server separately. In Site.Limits, 0 stands for the
// default from iwx.toml and Unlimited for no limit. In Site.InForce, 0 is no limit.
type Limits struct {
	Memory      int64 `json:"memory,omitempty"`      // bytes
	CPU         int64 `json:"cpu,omitempty"`         // percent of one processor
	Tasks       int64 `json:"tasks,omitempty"`       // processes and threads
	Connections int64 `json:"connections,omitempty"` // to the database, from all servers together
}

// Unlimited overrides a default limit.
const Unlimited = -1

// Set changes the limits from the text of their flags. Each is a value, "none", "default", or "" to change
// nothing.
func (l *Limits) Set(memory, cpu, tasks, connections string) error {
	count := func(text string) (int64, error) { return input.Number(text, 1, 1e6) }
	percent := func(text string) (int64, error) {
		number, found := strings.CutSuffix(text, "%")
		if !found { // 2 could mean two processors
			number = ""
		}
		return count(number)
	}
	return cmp.Or(
		setLimit(&l.Memory, "memory", memory, "a size such as 512M or 2G", input.Size),
		setLimit(&l.CPU, "cpu", cpu, "a percentage of one processor, such as 150%", percent),
		setLimit(&l.Tasks, "tasks", tasks, "a number from 1 to 1000000", count),
		setLimit(&l.Connections, "database-connections", connections, "a number from 1 to 1000000", count))
}

func setLimit[N int | int64](limit *N, name, text, expected string, parse func(string) (N, error)) error {
	switch text {
	case "":
	case "none":
		*limit = Unlimited
	case "default":
		*limit = 0
	default:
		value, err := parse(text)
		if err != nil || value <= 0 {
			return fault.New(fault.Usage, `%s %.30q is not "none", "default" or %s`, name, text, expected)
		}
		*limit = value
	}
	return nil
}

// Or returns the limits that are in force with these defaults.
func (l Limits) Or(defaults Limits) Limits {
	or := func(own, other int64) int64 { return max(0, cmp.Or(own, other)) }
	return Limits{or(l.Memory, defaults.Memory), or(l.CPU, defaults.CPU), or(l.Tasks, defaults.Tasks), or(l.Connections, defaults.Connections)}
}

// OfProcesses returns the limits that each server enforces, without that of the database.
func (l Limits) OfProcesses() Limits {
	l.Connections = 0
	return l
}

// ApacheThreads is the number of requests that a site's own Apache works on at a time, not counting downloads.
const ApacheThreads = 40

// CheckLimits fails if the limits in force cannot even start the site's programs.
func (s *Site) CheckLimits() error {
	var needs []string
	var least Limits
	if s.PHP != "" {
		needs, least = append(needs, "PHP"), Limits{Memory: 32 << 20, Tasks: 4}
	}
	if s.HasOwnApache() {
		needs, least = append(needs, "its own Apache"), Limits{Memory: least.Memory + 32<<20, Tasks: least.Tasks + ApacheThreads + 16}
	}
	tooSmall := func(limit, format string, args ...any) error {
		err := fault.New(fault.Usage, "site %s: the %s limit is too small to start %s", s.Domain, limit, strings.Join(needs, " and "))
		return fault.Hint(err, "use at least "+format, args...)
	}
	switch l := s.InForce; {
	case l.Memory > 0 && l.Memory < least.Memory:
		return tooSmall("memory", "--memory %dM", least.Memory>>20)
	case l.Tasks > 0 && l.Tasks < least.Tasks:
		return tooSmall("task", "--tasks %d", least.Tasks)
	}
	return nil
}
