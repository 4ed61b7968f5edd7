package supervisor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// userSlices puts processes into the slices of their users, and sets the limits there. It does nothing without
// systemd. It is safe for concurrent use.
type userSlices struct {
	bus *systemd.Transient // nil without systemd
	dir string             // has a file with the limits that were set for each UID; they last until the next boot
	mu  sync.Mutex         // for setting limits
}

func (u *userSlices) init(units unit.Units) {
	if u.dir = filepath.Join(units.SiteRun, "limits"); units.HasSystemd() {
		u.bus = systemd.NewTransient()
	}
}

// placeLimit is how long a site waits for an overloaded systemd before it starts anyway. WatchSlices catches up.
const placeLimit = 10 * time.Second

// place moves processes of a site into a new scope in its user's slice, and waits until the limits apply.
func (u *userSlices) place(ctx context.Context, site *unit.Site, what string, pids ...int) error {
	if u.bus == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, placeLimit)
	defer cancel()
	setOOMScore(pids, siteScore)
	name := fmt.Sprintf("iwx-%s-%s-%d.scope", site.User, strings.ToLower(strings.ReplaceAll(what, " ", "-")), pids[0])
	if err := u.bus.Scope(ctx, name, what+" of "+site.Domain, unit.Slice(site.UID), pids); err != nil {
		return err
	}
	err := wait.Soon(ctx, 20*time.Millisecond, func() (bool, error) {
		group := groupOf(pids[0])
		return group == "" || strings.HasSuffix(group, "/"+name), nil
	})
	return errors.Join(err, u.limit(ctx, site.UID, site.Limits))
}

// groupOf returns the control group of a process, or "" if it has exited.
func groupOf(pid int) string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	_, group, _ := strings.Cut(string(text), "0::")
	return strings.TrimSuffix(strings.TrimSpace(group), " (deleted)")
}

// limit sets the limits of a user's slice unless it has them. It leaves alone those that iwx never set.
func (u *userSlices) limit(ctx context.Context, uid uint32, want site.Limits) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	record := filepath.Join(u.dir, fmt.Sprint(uid))
	var have site.Limits
	_ = atomicfile.ReadJSON(record, &have) // a damaged record has them set again
	if have == want {
		return nil
	}
	changed := func(have, want int64) *int64 {
		if have == want {
			return nil
		}
		return &want
	}
	err := u.bus.Limit(ctx, unit.Slice(uid), systemd.Limits{Memory: changed(have.Memory, want.Memory), CPUPercent: changed(have.CPU, want.CPU), Tasks: changed(have.Tasks, want.Tasks)})
	if err != nil {
		return err
	}
	text, _ := json.Marshal(want) // numbers
	return errors.Join(os.MkdirAll(u.dir, 0o700), os.WriteFile(record, text, 0o600))
}

// strayGroup matches the control groups of the daemons that start programs for users. Those of other services stay
// where they are: systemd would lose track of them.
var strayGroup = input.Pattern(`^/system\.slice/(.*/)?(crond?|atd|sshd?|iwx-(sited|sftp))(@.*)?\.service$`)

// adopt moves those of the processes of a site's user into its slice that such a daemon has started.
func (u *userSlices) adopt(ctx context.Context, site *unit.Site, pids ...int) error {
	strays := lists.Filter(pids, func(pid int) bool { return strayGroup().MatchString(groupOf(pid)) })
	if strays == nil {
		return nil
	}
	return u.place(ctx, site, "Jobs", strays...)
}

// users returns the sites by UID.
func (s *Supervisor) users() map[uint32]*unit.Site {
	s.mu.Lock()
	defer s.mu.Unlock()
	users := make(map[uint32]*unit.Site, len(s.sites))
	for _, site := range s.sites {
		users[site.UID] = site
	}
	return users
}

// AdoptJobs moves each process that connects to the socket for jobs into its user's slice, and then closes the
// connection. iwx-job(8) waits for that.
func (s *Supervisor) AdoptJobs(ctx context.Context) error {
	if s.slices.bus == nil {
		return nil
	}
	return s.accept(ctx, s.SiteJobs, 0o666, func() {}, func(conn *net.UnixConn) error {
		peer, err := sockets.PeerProcess(conn)
		if err != nil {
			return err
		}
		var stat unix.Stat_t // the process may have exited, and its PID may be another's by now
		if site := s.users()[peer.Uid]; site != nil && unix.Stat(fmt.Sprintf("/proc/%d", peer.Pid), &stat) == nil && stat.Uid == peer.Uid {
			return s.slices.adopt(ctx, site, int(peer.Pid))
		}
		return nil
	})
}

// counters are the events of a slice so far.
type counters struct{ kills, forks, throttled, periods int64 }

// WatchSlices keeps the limits of all users with processes up to date, collects their processes from cron and
// sshd, and notes when they reach a limit, until ctx ends.
func (s *Supervisor) WatchSlices(ctx context.Context) error {
	const every = 2 * time.Second
	seen, noted := map[uint32]counters{}, map[string]time.Time{}
	var all sharedLimit
	for s.slices.bus != nil && wait.Sleep(ctx, wait.Beat(every)) == nil {
		err := panics.Try(s.Log, "watch slices", func() (err error) {
			users := s.users()
			// A site that has lost its last limit may have lost its unit too.
			names, _ := site.FileNames(s.slices.dir)
			for _, name := range names {
				var uid uint32
				if _, failed := fmt.Sscan(name, &uid); failed == nil && users[uid] == nil && s.slices.limit(ctx, uid, site.Limits{}) == nil {
					_ = os.Remove(filepath.Join(s.slices.dir, name))
				}
			}
			before := seen
			seen = map[uint32]counters{}
			processes := processesOf(users)
			err = s.limitAll(ctx, &all, users, processes)
			for uid, pids := range processes {
				one := users[uid]
				err = errors.Join(err, s.slices.limit(ctx, uid, one.Limits))
				if one.Limits == (site.Limits{}) {
					continue
				}
				_ = s.slices.adopt(ctx, one, pids...) // they may have exited; otherwise the next round tries again
				seen[uid] = countersOf(uid)
				for kind, text := range reached(one.Limits, before[uid], seen[uid]) {
					if key := kind + one.Domain; s.Now().Sub(noted[key]) > time.Minute {
						noted[key] = s.Now()
						s.note(kind, one.Domain, text)
					}
				}
			}
			return err
		})
		if err != nil && ctx.Err() == nil {
			s.Log.Warn("cannot set the limits of sites", "error", err)
		}
	}
	return nil
}

// cgroups is where the control groups are mounted.
const cgroups = "/sys/fs/cgroup"

// processesOf returns the processes of the users. It returns none unless a customer has any that the limits apply to,
// since the self-test needs no limits.
func processesOf(users map[uint32]*unit.Site) map[uint32][]int {
	isCustomer := func(uid uint32) bool { return users[uid] != nil && users[uid].Domain != unit.SelfTest }
	if !hasSlice(allSites, isCustomer) && !hasStrays(cgroups, "/system.slice", isCustomer) {
		return nil
	}
	return unit.Processes(func(uid uint32) bool { return users[uid] != nil })
}

// hasSlice reports whether one of the users has a slice in dir. systemd removes a slice that is empty.
func hasSlice(dir string, isUser func(uid uint32) bool) bool {
	names, _ := site.FileNames(dir) // It is missing until the first user has a slice.
	return slices.ContainsFunc(names, func(name string) bool {
		var uid uint32
		_, err := fmt.Sscanf(name, "user-%d.slice", &uid)
		return err == nil && isUser(uid)
	})
}

// hasStrays reports whether one of the users may have a process for adopt in a slice of services. That is much cheaper
// than reading the process table.
func hasStrays(root, slice string, isUser func(uid uint32) bool) bool {
	names, _ := site.FileNames(root + slice)
	if len(names) == 0 { // This server does not have the unified hierarchy.
		return true
	}
	for _, name := range names {
		group := slice + "/" + name
		if strings.HasSuffix(name, ".slice") && hasStrays(root, group, isUser) {
			return true
		}
		if !strayGroup().MatchString(group) {
			continue
		}
		pids, _ := os.ReadFile(root + group + "/cgroup.procs") // The service may have stopped.
		for pid := range strings.FieldsSeq(string(pids)) {
			var stat unix.Stat_t
			if unix.Stat("/proc/"+pid, &stat) == nil && isUser(stat.Uid) {
				return true
			}
		}
	}
	return false
}

func countersOf(uid uint32) (c counters) {
	c.kills = limitKills(allSites + unit.Slice(uid))
	c.throttled, _ = unit.Counter(uid, "cpu.stat", "nr_throttled")
	c.periods, _ = unit.Counter(uid, "cpu.stat", "nr_periods")
	// Older kernels count a refused fork only in the group of the process.
	c.forks, _ = unit.Counter(uid, "pids.events", "max")
	scopes, _ := filepath.Glob(allSites + unit.Slice(uid) + "/*.scope/pids.events")
	for _, file := range scopes {
		n, _ := unit.Field(file, "max")
		c.forks += n
	}
	return c
}

// reached describes the limits that a slice has run into between two readings, by the kind of notice. A page that
// is briefly throttled is normal: the CPU limit counts only if it applied for most of that time.
func reached(limits site.Limits, before, now counters) map[string]string {
	const leastPeriods = 15 // of 100 ms
	texts := map[string]string{}
	if limits.Memory > 0 && now.kills > before.kills {
		texts[unit.AtMemory] = fmt.Sprintf("it reached its memory limit of %s, and a process was killed", human.Size(limits.Memory))
	}
	if limits.Tasks > 0 && now.forks > before.forks {
		texts[unit.AtTasks] = fmt.Sprintf("it reached its limit of %d tasks, and could not start a process", limits.Tasks)
	}
	if limits.CPU > 0 && before.periods > 0 && now.throttled-before.throttled >= leastPeriods {
		texts[unit.AtCPU] = fmt.Sprintf("it reached its CPU limit of %d%%, and was slowed down", limits.CPU)
	}
	return texts
}
