package lb

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"iwx/lib/lb/health"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Settle is how long a server has to fail beside one that passes before it leaves, and how long it has to pass before
// it returns. It is longer than the pause between two self-tests, so that a fault which reaches all servers within
// that pause removes none.
const Settle = 3 * time.Second

// Tested is the latest self-test of a server.
type Tested struct {
	ID, Name string
	Manager  bool
	*health.SelfTest
}

// Judge decides which servers their self-tests keep out of the pools. A server is only ever compared with the others:
// a fault that all of them have is no reason to send visitors elsewhere. The zero Judge is ready for use.
type Judge struct {
	cases map[[2]string]*judgement // by server ID and group
}

// judgement is the state of one group of services on one server.
type judgement struct {
	Block
	failing bool      // at the last call
	since   time.Time // when failing last changed
}

// groupOf returns the group of services that a step is about.
func groupOf(s health.Step) string {
	if s.Web() {
		return "web"
	}
	return s.Part
}

// groups returns the names of the services in each group. SMTP is in none, since a node can queue mail.
func groups() map[string][]string {
	return map[string][]string{
		"web":           {"http", "https"},
		health.PartIMAP: {"imap", "imaps", ManageSieve().Name},
		health.PartPOP3: {"pop3", "pop3s"},
	}
}

// Decide returns Server.SelfTest for each server, by ID. The result can change without a new test, once Settle has
// passed since the last one.
func (j *Judge) Decide(tests []Tested, now time.Time) map[string]map[string]Block {
	steps := stepsOf(tests)
	cases, blocks := map[[2]string]*judgement{}, map[string]map[string]Block{}
	for i, t := range tests {
		blocks[t.ID] = map[string]Block{}
		for group, services := range groups() {
			key := [2]string{t.ID, group}
			c := cmp.Or(j.cases[key], &judgement{})
			cases[key] = c
			reason := behind(steps[i], steps, group)
			if failing := reason != ""; failing != c.failing {
				c.failing, c.since = failing, now
			}
			if now.Sub(c.since) >= Settle {
				c.Evict = c.failing
			}
			if c.failing || !c.Evict {
				c.Reason = reason
			}
			block := c.Block
			if t.Pending {
				block.Reason = cmp.Or(block.Reason, "its first self-test has not ended")
			}
			for _, service := range services {
				if block.Reason != "" {
					blocks[t.ID][service] = block
				}
			}
		}
	}
	j.cases = cases
	return blocks
}

// behind returns why a server is worse than another for a group of services, or "" if it is not: the other passes a
// step that it fails, and fails none that it passes.
func behind(own []health.Step, all [][]health.Step, group string) (reason string) {
	for _, other := range all {
		if step, worse := failsUnlike(own, other, group); worse {
			if _, better := failsUnlike(other, own, group); !better {
				return fmt.Sprintf("its self-test fails: %s: %s", step.Part, step.Error)
			}
		}
	}
	return ""
}

// failsUnlike returns the first step of a group that one server fails without an excuse, and another passes.
func failsUnlike(own, other []health.Step, group string) (health.Step, bool) {
	for _, s := range own {
		if s.Error != "" && !s.Excused && groupOf(s) == group && slices.Contains(other, health.Step{Part: s.Part}) {
			return s, true
		}
	}
	return health.Step{}, false
}

// usualExtensions returns the PHP extensions in the packages of iwx-cluster-setup enable php that applications need.
func usualExtensions() []string {
	return strings.Fields("curl dom gd intl mbstring mysqli mysqlnd pdo pdo_mysql simplexml xml xmlreader xmlwriter xsl zip")
}

// stepsOf returns the steps of each test, with what only the other servers can tell.
//
// A timeout is excused while the manager that it waits for is overloaded: removing nodes would add to that load. And each
// PHP version gets a step for the usual extensions that at least half of the servers have, so that a cluster that was
// set up by hand is not held to extensions that it never had.
func stepsOf(tests []Tested) [][]health.Step {
	steps, counts := make([][]health.Step, len(tests)), countExtensions(tests)
	managerBusy := slices.ContainsFunc(tests, func(t Tested) bool { return t.Manager && t.Busy })
	for i, t := range tests {
		for _, s := range t.Steps {
			s.Excused = s.Excused || s.WaitsForManager && managerBusy
			steps[i] = append(steps[i], s)
		}
		for _, version := range slices.Sorted(maps.Keys(t.Extensions)) {
			missing := lists.Filter(usualExtensions(), func(name string) bool {
				return counts.required(version, name) && !slices.Contains(t.Extensions[version], name)
			})
			step := health.Step{Part: "PHP " + version + " extensions"}
			if missing != nil {
				step.Error = "missing: " + strings.Join(missing, ", ")
			}
			steps[i] = append(steps[i], step)
		}
	}
	return steps
}

// extensionCounts has the number of servers with an extension, by PHP version and name. The name "" counts all servers
// with the version.
type extensionCounts map[string]map[string]int

func countExtensions(tests []Tested) extensionCounts {
	counts := extensionCounts{}
	for _, t := range tests {
		for version, names := range t.Extensions {
			if counts[version] == nil {
				counts[version] = map[string]int{}
			}
			counts[version][""]++
			for _, name := range names {
				counts[version][name]++
			}
		}
	}
	return counts
}

func (c extensionCounts) required(version, name string) bool {
	return slices.Contains(usualExtensions(), name) && 2*c[version][name] >= c[version][""]
}

// Finding is something that the self-tests show, for the status.
type Finding struct {
	Kind   string `json:"kind"`
	Server string `json:"server,omitempty"` // its name; "" if all servers have it
	Item   string `json:"item"`             // the part, the PHP version or the domain
	Detail string `json:"detail"`
}

// The kinds of findings.
const (
	FindFailure    = "failure"    // a step fails
	FindExcused    = "excused"    // a step fails, and a customer may be the cause
	FindExtensions = "extensions" // a server lacks PHP extensions that another has
	FindErrors     = "errors"     // a server has far more errors for a site than another
)

// Findings returns what the self-tests show. A step that fails on all servers is listed once.
func Findings(tests []Tested) (list []Finding) {
	steps, shared := stepsOf(tests), map[string]bool{}
	for i, t := range tests {
		for _, s := range steps[i] {
			if s.Error == "" || shared[s.Part] {
				continue
			}
			f := Finding{Kind: FindFailure, Server: t.Name, Item: s.Part, Detail: s.Error}
			if s.Excused {
				f.Kind = FindExcused
			}
			if shared[s.Part] = len(tests) > 1 && !slices.ContainsFunc(steps, func(other []health.Step) bool {
				return !slices.ContainsFunc(other, func(o health.Step) bool { return o.Part == s.Part && o.Error != "" })
			}); shared[s.Part] {
				f.Server = ""
			}
			list = append(list, f)
		}
	}
	return slices.Concat(list, unevenErrors(tests), unevenExtensions(tests))
}

// unevenExtensions lists the extensions that a server lacks and another has, unless that fails its test.
func unevenExtensions(tests []Tested) (list []Finding) {
	counts := countExtensions(tests)
	for _, t := range tests {
		for _, version := range slices.Sorted(maps.Keys(t.Extensions)) {
			missing := slices.DeleteFunc(slices.Sorted(maps.Keys(counts[version])), func(name string) bool {
				return name == "" || counts.required(version, name) || slices.Contains(t.Extensions[version], name)
			})
			if len(missing) > 0 {
				detail := "lacks " + human.JoinAtMost(missing, 10) + ", which other servers have"
				list = append(list, Finding{FindExtensions, t.Name, "PHP " + version, detail})
			}
		}
	}
	return list
}

// unevenErrors lists the sites for which a server has at least five times the error rate of another.
//
// A scanner that asks for broken pages gets its errors from one server if the policy is persistent. So the errors of a
// single client count only if another server has answered that client well.
func unevenErrors(tests []Tested) (list []Finding) {
	const minErrors, factor = health.MinRequests, 5
	type answered struct {
		server string
		health.SiteErrors
	}
	sites := map[string][]answered{}
	for _, t := range tests {
		for _, s := range t.Sites {
			sites[s.Domain] = append(sites[s.Domain], answered{t.Name, s})
		}
	}
	for _, t := range tests {
		for _, s := range t.Sites {
			if s.Errors < minErrors {
				continue
			}
			i := slices.IndexFunc(sites[s.Domain], func(o answered) bool {
				return (!s.OneClient || o.Client == s.Client) && s.Errors*o.Requests >= factor*max(o.Errors, 1)*s.Requests
			})
			if i >= 0 {
				other := sites[s.Domain][i]
				list = append(list, Finding{FindErrors, t.Name, s.Domain, fmt.Sprintf("%d of its last %d requests failed there, but %d of %d on %s",
					s.Errors, s.Requests, other.Errors, other.Requests, other.server)})
			}
		}
	}
	return list
}
