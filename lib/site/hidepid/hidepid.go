// Package hidepid hides the processes of a server from other users. A site's PHP has a /proc of its own, but cron(8),
// atd(8), sshd(8) and a user's systemd start a customer's programs with the server's. Their arguments often contain
// passwords. See hidepid in proc(5).
package hidepid

import (
	"context"
	"strings"

	"iwx/lib/converge"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// policyFile is a configuration file of dbus-daemon(1), which notices when it changes.
const policyFile = "/etc/dbus-1/system.d/iwx-processes.conf"

// policy keeps systemd from telling what /proc hides, as in systemctl status. Root stays allowed by systemd's own policy.
const policy = `<?xml version="1.0"?>
<!DOCTYPE busconfig PUBLIC "-//freedesktop//DTD D-BUS Bus Configuration 1.0//EN"
 "http://www.freedesktop.org/standards/dbus/1.0/busconfig.dtd">
<!-- Written by iwx-queued(8) for site.hide_processes; see iwx-limits(7). -->
<busconfig>
  <policy context="default">
    <deny send_interface="org.freedesktop.systemd1.Manager" send_member="GetUnitProcesses"/>
    <deny send_interface="org.freedesktop.systemd1.Service" send_member="GetProcesses"/>
    <deny send_interface="org.freedesktop.systemd1.Scope" send_member="GetProcesses"/>
    <deny send_interface="org.freedesktop.systemd1.Slice" send_member="GetProcesses"/>
  </policy>
</busconfig>
`

// Applier is the converge.Applier of siteitem.KindHiddenProcesses.
type Applier struct{}

// Check implements converge.Applier.
func (Applier) Check(context.Context, converge.Item) (change string, err error) {
	text, err := atomicfile.ReadText(policyFile)
	if err != nil {
		return "", err
	}
	hidden, err := isHidden()
	if err != nil || hidden && text == policy {
		return "", err
	}
	return "hide each user's processes from the others", nil
}

// Apply implements converge.Applier.
func (Applier) Apply(ctx context.Context, _ converge.Item) error {
	hidden, err := isHidden()
	if err != nil {
		return err
	}
	if !hidden {
		if err := remount(ctx, ",hidepid=2"); err != nil {
			return fault.Hint(err, "if this is a container that forbids that: iwx-cluster-setup config set site.hide_processes=false")
		}
	}
	return atomicfile.WriteWithDir(policyFile, []byte(policy), 0o644)
}

// Remove implements converge.Applier.
func (Applier) Remove(ctx context.Context, _ converge.Item) error {
	if !atomicfile.Exists(policyFile) {
		return nil
	}
	if err := remount(ctx, ",hidepid=0"); err != nil {
		return err
	}
	if err := remount(ctx, ""); err != nil { // This brings back the options in fstab(5).
		return err
	}
	return atomicfile.Remove(policyFile)
}

// isHidden reports whether /proc hides processes.
func isHidden() (bool, error) {
	mounts, err := host.ReadMounts(host.Mountinfo)
	if err != nil {
		return false, err
	}
	hidden := false
	for _, mount := range mounts {
		if mount.Path == "/proc" {
			hidden = strings.Contains(mount.Shared, "hidepid=")
		}
	}
	return hidden, nil
}

// remount changes the options of /proc. It runs mount(8), which keeps the others.
func remount(ctx context.Context, options string) error {
	_, err := command.Combined(ctx, "mount", "-o", "remount"+options, "/proc")
	return err
}

// CheckKernel fails if the options of /proc cannot be changed, as in some containers.
func CheckKernel(ctx context.Context) error {
	return remount(ctx, "")
}
