package supervisor

import (
	"context"
	"fmt"
	"os"
	"time"

	"iwx/lib/site/unit"
	"iwx/lib/sys/reserve"
	"iwx/lib/sys/systemd"
)

// allSites is the control group that holds the slices of all users.
const allSites = "/sys/fs/cgroup/user.slice/"

// sharedLimit is the state of the memory limit for all sites together.
type sharedLimit struct {
	bytes int64  // 0 until it has been set
	kills int64  // of processes in all sites, for lack of memory
	hog   uint32 // the user whose processes are killed first; 0 for none
}

// limitAll keeps the sites out of the memory that the shared services need. pids has the processes of the users.
func (s *Supervisor) limitAll(ctx context.Context, l *sharedLimit, users map[uint32]*unit.Site, pids map[uint32][]int) error {
	if !reserve.Enabled(s.Paths) {
		return nil
	}
	total, _ := unit.Field("/proc/meminfo", "MemTotal:")
	available, _ := unit.Field("/proc/meminfo", "MemAvailable:")
	held := heldBy(allSites)
	want := reserve.SitesMemory(total<<10, available<<10, held)
	kills, _ := unit.Field(allSites+"memory.events", "oom_kill")
	killed := l.bytes > 0 && kills > l.kills

	// The kernel kills the largest process, but a site may take the memory with many small ones.
	hog, most := uint32(0), want/4
	if killed || available < total/3 {
		for uid := range pids {
			_ = s.slices.adopt(ctx, users[uid], pids[uid]...) // They may have exited.
			if bytes := heldBy(allSites + unit.Slice(uid)); bytes > most {
				hog, most = uid, bytes
			}
		}
	}
	if hog != l.hog {
		setOOMScore(pids[l.hog], siteScore)
	}
	setOOMScore(pids[hog], hogScore)
	if one := users[hog]; killed && one != nil && one.Limits.Memory == 0 && s.Noted(unit.AtMemory, one.Domain, time.Minute) == "" {
		s.note(unit.AtMemory, one.Domain, "it used the most memory when the sites ran out, and a process was killed")
	}
	l.hog, l.kills = hog, kills

	if max(want-l.bytes, l.bytes-want) < min(want/20, 256<<20) {
		return nil
	}
	err := s.slices.bus.Limit(ctx, "user.slice", systemd.Limits{Memory: &want})
	if err == nil {
		l.bytes = want
	}
	return err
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
