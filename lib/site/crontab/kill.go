package crontab

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"

	"iwx/lib/site"
	"iwx/lib/sys/process"
)

// markVar has the Source.ID of a site's own crontab. Jobs inherit it, so it also marks what they leave in the background.
const markVar = "IWX_CRONTAB"

// KillJobs kills the running jobs of a site's own crontab. pids has the processes of the site's user.
func KillJobs(s *site.Site, pids []int) {
	mark := markVar + "=" + Source{Site: s, Own: true}.ID()
	table, _ := process.List()
	for _, pid := range pids {
		environ, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid)) // It may have exited.
		if !slices.Contains(strings.Split(string(environ), "\x00"), mark) {
			continue
		}
		_ = syscall.Kill(pid, syscall.SIGKILL)
		for _, child := range process.Descendants(table, pid) { // These may have cleared their environment.
			if slices.Contains(pids, child.PID) {
				_ = syscall.Kill(child.PID, syscall.SIGKILL)
			}
		}
	}
}
