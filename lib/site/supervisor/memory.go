package supervisor

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"iwx/lib/site/unit"
	"iwx/lib/sys/input"
	"iwx/lib/sys/reserve"
	"iwx/lib/sys/systemd"
)

// allSites is the control group that holds the slices of all users.
const allSites = "/sys/fs/cgroup/user.slice/"

// sharedLimit is the state of the memory limit for all sites together.
type sharedLimit struct {
	bytes int64  // 0 until it has been set
	kills int64  // see limitKills
	hog   uint32 // the user whose processes are killed first; 0 for none
}

// limitAll keeps the sites out of the memory that the shared services need. pids has the processes of the users.
func (s *Supervisor) limitAll(ctx context.Context, l *sharedLimit, users map[uint32]*unit.Site, pids map[uint32][]int) error {
	if !reserve.Enabled(s.Paths) {
		return nil
	}
	if want := s.watchMemory(ctx, l, users, pids); want != l.bytes {
		if err := s.slices.bus.Limit(ctx, "user.slice", systemd.Limits{Memory: &want}); err != nil {
			return err
		}
		l.bytes = want
	}
	return nil
}

// watchMemory chooses whose processes are killed first, notes such kills, and returns the limit for all sites.
func (s *Supervisor) watchMemory(ctx context.Context, l *sharedLimit, users map[uint32]*unit.Site, pids map[uint32][]int) int64 {
	total, _ := unit.Field(s.Root+"/proc/meminfo", "MemTotal:")
	available, _ := unit.Field(s.Root+"/proc/meminfo", "MemAvailable:")
	group := s.Root + allSites
	kills, ceiling := limitKills(group), configuredLimit(s.Root, total<<10)
	killed := l.bytes > 0 && kills > l.kills
	if bytes, active := unit.Field(group+"memory.max", ""); active { // Reloading systemd may have changed it.
		l.bytes = bytes
	}
	want := min(reserve.SitesMemory(total<<10, available<<10, heldBy(group), l.bytes), ceiling)

	// The kernel kills the largest process, but a site may take the memory with many small ones.
	hog, most := uint32(0), want/4
	if killed || available < total/3 || want == ceiling {
		for uid := range pids {
			_ = s.slices.adopt(ctx, users[uid], pids[uid]...) // They may have exited.
			if bytes := heldBy(group + unit.Slice(uid)); bytes > most {
				hog, most = uid, bytes
			}
		}
	}
	if hog != l.hog {
		setOOMScore(pids[l.hog], siteScore)
	}
	setOOMScore(pids[hog], hogScore)
	// After a kill, another site may be the largest.
	blamed := cmp.Or(l.hog, hog)
	lost, _ := unit.Field(group+unit.Slice(blamed)+"/memory.events", "oom_kill")
	if one := users[blamed]; killed && lost > 0 && one != nil && s.Noted(unit.AtMemory, one.Domain, time.Minute) == "" {
		s.note(unit.AtMemory, one.Domain, "it used the most memory when the sites ran out, and a process was killed")
	}
	l.hog, l.kills = hog, kills

	if l.bytes <= ceiling && max(want-l.bytes, l.bytes-want) < min(want/20, 256<<20) {
		return l.bytes
	}
	return want
}

// limitKills returns how often a control group's own limit has called for a kill, as opposed to one above or below it.
func limitKills(group string) int64 {
	n, _ := unit.Field(group+"/memory.events.local", "oom")
	return n
}

var memoryMax = input.Pattern(`(?m)^\s*MemoryMax\s*=\s*([\d.]+) *([KMGT%]?)`)

// configuredLimit returns the lowest MemoryMax that the administrator has given user.slice, or total. systemd cannot
// tell, because iwx's own value hides it.
func configuredLimit(root string, total int64) int64 {
	limit, factor := total, map[string]float64{"": 1, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40, "%": float64(total) / 100}
	files, _ := filepath.Glob(root + "/etc/systemd/system*/user.slice.d/*.conf")
	for _, file := range append(files, root+"/etc/systemd/system/user.slice") {
		text, _ := os.ReadFile(file)
		for _, match := range memoryMax().FindAllStringSubmatch(string(text), -1) {
			n, _ := strconv.ParseFloat(match[1], 64)
			limit = min(limit, cmp.Or(int64(n*factor[match[2]]), total))
		}
	}
	return limit
}

// heldBy returns the bytes of a control group that the kernel cannot reclaim.
func heldBy(group string) int64 {
	bytes, _ := unit.Field(group+"/memory.current", "")
	for _, key := range []string{"active_file", "inactive_file", "slab_reclaimable"} {
		cached, _ := unit.Field(group+"/memory.stat", key)
		bytes -= cached
	}
	return bytes
}

// With these values of oom_score_adj, the kernel kills sites before services and the administrator's shell.
const siteScore, hogScore = "500", "1000"

func setOOMScore(pids []int, score string) {
	for _, pid := range pids {
		_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte(score), 0) // It may have exited.
	}
}
