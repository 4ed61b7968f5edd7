package unit

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/wait"
)

// Slice returns the systemd slice that holds all processes of a user. systemd-logind(8) puts logins there too.
func Slice(uid uint32) string { return fmt.Sprintf("user-%d.slice", uid) }

// Counter returns a number from a file of a user's control group: the one after key, or the first if key is "".
// ok is false if the slice is not active. See the kernel's cgroup-v2 documentation.
func Counter(uid uint32, file, key string) (n int64, ok bool) {
	return Field("/sys/fs/cgroup/user.slice/"+Slice(uid)+"/"+file, key)
}

// Field returns the number after key in a file with lines such as "RssAnon: 12 kB", or its first number.
func Field(path, key string) (n int64, ok bool) {
	text, err := os.ReadFile(path)
	for line := range strings.Lines(string(text)) {
		if words := strings.Fields(line); key == "" || len(words) > 1 && words[0] == key {
			_, _ = fmt.Sscan(strings.TrimPrefix(line, key), &n)
			break
		}
	}
	return n, err == nil
}

// Processes returns the PIDs of the users for which wanted returns true.
func Processes(wanted func(uid uint32) bool) map[uint32][]int {
	pids := map[uint32][]int{}
	names, _ := site.FileNames("/proc")
	for _, name := range names {
		var stat syscall.Stat_t
		if pid, err := strconv.Atoi(name); err == nil && syscall.Stat("/proc/"+name, &stat) == nil && wanted(stat.Uid) {
			pids[stat.Uid] = append(pids[stat.Uid], pid)
		}
	}
	return pids
}

// Usage is what the processes of a user take on one server.
type Usage struct {
	UID    uint32 `json:"uid"`
	CPU    int64  `json:"cpu"`    // percent of one processor
	Memory int64  `json:"memory"` // bytes, without cached files
	Tasks  int64  `json:"tasks"`

	Cache site.CacheCounts `json:"cache,omitzero"` // recent requests for its sites that have a page cache
}

// Measure returns the usage of the wanted users that have processes or cached pages. It takes a second.
func (u Units) Measure(ctx context.Context, wanted func(uid uint32) bool) (list []Usage, err error) {
	before, took := u.sample(wanted), wait.Stopwatch()
	if err := wait.Sleep(ctx, time.Second); err != nil {
		return nil, err
	}
	after := u.sample(wanted)
	elapsed := took()
	for uid, counts := range u.CacheReport(ctx).Recent {
		usage := after[uid]
		usage.UID, usage.Cache = uid, counts
		after[uid] = usage
	}
	for uid, now := range after {
		now.CPU = max(0, now.CPU-before[uid].CPU) * 100 / elapsed.Microseconds()
		list = append(list, now)
	}
	return list, nil
}

// sample returns the usage by user, with the CPU time so far in microseconds. It comes from the user's slice, or
// without one from the processes.
func (u Units) sample(wanted func(uid uint32) bool) map[uint32]Usage {
	all := map[uint32]Usage{}
	for uid, pids := range Processes(wanted) {
		usage := Usage{UID: uid}
		if micros, active := Counter(uid, "cpu.stat", "usage_usec"); active && u.HasSystemd() {
			anonymous, _ := Counter(uid, "memory.stat", "anon")
			shared, _ := Counter(uid, "memory.stat", "shmem")
			usage.Tasks, _ = Counter(uid, "pids.current", "")
			usage.CPU, usage.Memory, pids = micros, anonymous+shared, nil
		}
		for _, pid := range pids {
			const ticks, threads, ticksPerSecond = 11, 17, 100 // fields after the name, proc_pid_stat(5)
			text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
			fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
			if len(fields) <= threads {
				continue // it has exited
			}
			for _, field := range fields[ticks : ticks+4] { // its own, and those of its children that have exited
				n, _ := strconv.ParseInt(field, 10, 64)
				usage.CPU += n * 1e6 / ticksPerSecond
			}
			n, _ := strconv.ParseInt(fields[threads], 10, 64)
			usage.Tasks, usage.Memory = usage.Tasks+n, usage.Memory+PrivateMemory(pid)
		}
		all[uid] = usage
	}
	return all
}

// PrivateMemory returns the bytes of anonymous memory and page tables of a process. Pages that it still shares
// with its parent count for both.
func PrivateMemory(pid int) int64 {
	status := fmt.Sprintf("/proc/%d/status", pid)
	anonymous, _ := Field(status, "RssAnon:")
	tables, _ := Field(status, "VmPTE:")
	return (anonymous + tables) << 10
}
