package packages

import (
	"context"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/sys/command"
	"iwx/lib/sys/process"
	"iwx/lib/sys/systemd"
)

// Service is a service that still runs a program or a library that an upgrade has replaced.
type Service struct {
	Unit        string
	PID         int  // one of the processes that do
	NeedsReboot bool // a restart would fail, or would end logins, containers or the network
}

// initUnit is the unit of systemd itself.
const initUnit = "init.scope"

// Name returns the name of the service, for messages.
func (s Service) Name() string {
	if s.Unit == initUnit {
		return "systemd"
	}
	return strings.TrimSuffix(s.Unit, ".service")
}

// Replaced returns the system's services that run replaced code, sorted by name. It leaves out what ends by itself:
// logins, single connections and jobs. It blocks if a process is stuck on a file server that is down.
func (m Manager) Replaced(ctx context.Context) (list []Service, err error) {
	// The services of a container are nested below the container's own unit.
	unitOf := regexp.MustCompile(`(?m)^\d+:(?:name=systemd)?:/(init\.scope$|system\.slice/(?:[^/]+\.slice/)*[^/\n]+\.service)`)
	pids := map[string][]int{}
	entries, _ := os.ReadDir(m.path("proc"))
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err == nil {
			group, _ := os.ReadFile(m.path("proc/" + e.Name() + "/cgroup"))
			if match := unitOf.FindSubmatch(group); match != nil && m.RunsReplaced(pid) {
				unit := string(match[1][strings.LastIndexByte(string(match[1]), '/')+1:])
				pids[unit] = append(pids[unit], pid)
			}
		}
	}
	for _, unit := range slices.Sorted(maps.Keys(pids)) {
		out, err := command.Output(ctx, "systemctl", "show", "--property=MainPID,Type,Transient,StandardInput,ActiveState,RefuseManualStop", "--", unit)
		if err != nil {
			return nil, err
		}
		if s := service(unit, pids[unit], out); s != nil {
			list = append(list, *s)
		}
	}
	return list, nil
}

// service describes a unit whose processes pids run replaced code, from its properties. It returns nil if they will end
// by themselves.
func service(unit string, pids []int, properties string) *Service {
	is := map[string]string{}
	for line := range strings.Lines(properties) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		is[key] = value
	}
	connection := strings.Contains(unit, "@") && is["StandardInput"] == "socket"
	job := is["Transient"] == "yes" || is["ActiveState"] != "active" || unit == "iwx-reboot.service" || unit == "iwx-failover.service"
	if unit != initUnit && (connection || job) {
		return nil
	}
	// A process that is older than the main one has outlived a restart, as cron's jobs and sshd's sessions do.
	mainPID, _ := strconv.Atoi(is["MainPID"])
	main, _ := process.Get(mainPID)
	i := slices.IndexFunc(pids, func(pid int) bool { p, _ := process.Get(pid); return p.StartTicks >= main.StartTicks })
	if i < 0 {
		return nil
	}
	delicate := regexp.MustCompile(`^(dbus|systemd-logind|(serial-|console-)?getty|network(ing)?\.|NetworkManager|ifup@|dhcpcd|openvpn|strongswan|bird|frr|` +
		`iscsid|multipathd|rc-local|docker|containerd|libvirt|virt|lx[cd])`)
	needsReboot := delicate.MatchString(unit) || is["Type"] == "oneshot" || is["RefuseManualStop"] == "yes"
	return &Service{unit, pids[i], needsReboot && unit != initUnit}
}

// RunsReplaced reports whether a process has mapped the code of an installed file that has since been deleted.
func (m Manager) RunsReplaced(pid int) bool {
	text, _ := os.ReadFile(m.path(fmt.Sprintf("proc/%d/maps", pid)))
	for line := range strings.Lines(string(text)) {
		if !strings.HasSuffix(line, " (deleted)\n") {
			continue
		}
		// Shared memory and code that is compiled at run time look like deleted files too, but not in these directories.
		// Java programs in /opt unpack libraries into a temporary directory there, and delete them at every start.
		if f := strings.Fields(line); len(f) > 6 && strings.Contains(f[1], "x") &&
			!strings.Contains(f[5], "/tmp/") && !strings.Contains(f[5], "/temp/") &&
			slices.ContainsFunc([]string{"/usr/", "/lib", "/bin/", "/sbin/", "/opt/"}, func(dir string) bool { return strings.HasPrefix(f[5], dir) }) {
			return true
		}
	}
	return false
}

// Restart restarts services, and waits until they run again.
func Restart(ctx context.Context, services []Service) error {
	var units []string
	for _, s := range services {
		if s.Unit != initUnit {
			units = append(units, s.Unit)
		} else if err := systemd.Do(ctx, "daemon-reexec"); err != nil {
			return err
		}
	}
	if units == nil {
		return nil
	}
	return systemd.Do(ctx, "try-restart", units...)
}
