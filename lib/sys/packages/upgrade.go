package packages

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// aptUpgrade returns the arguments for upgrading the named packages, or all. A new kernel is a new package.
func aptUpgrade(option string, names ...string) []string {
	args := []string{"-q", "-y", option, "--fix-broken", "--no-remove", "-o", "DPkg::Lock::Timeout=60", "-o", "Dpkg::Use-Pty=0"}
	if names == nil {
		return append(args, "--with-new-pkgs", "upgrade")
	}
	return slices.Concat(args, []string{"--only-upgrade", "install"}, names)
}

// Fetch updates the package lists and downloads all updates. It fails if any repository is unavailable, since that
// may be the one with the security fixes.
func (m Manager) Fetch(ctx context.Context) error {
	if m.Family.RPM {
		return run(ctx, "dnf", "-y", "--refresh", "--setopt=*.skip_if_unavailable=0", "--downloadonly", "upgrade")
	}
	if err := m.prepare(ctx); err != nil {
		return err
	}
	if err := run(ctx, "apt-get", "-q", "-o", "APT::Update::Error-Mode=any", "update"); err != nil {
		return err
	}
	return run(ctx, "apt-get", aptUpgrade("--download-only")...)
}

// Upgrade upgrades the named packages, or all, and passes the output to wait.Report. If a package has a new version of
// a configuration file that was edited, dpkg's question is an error, unless keepConfig answers it.
func (m Manager) Upgrade(ctx context.Context, keepConfig bool, names ...string) error {
	if m.Family.RPM {
		return run(ctx, "dnf", append([]string{"-y", "upgrade"}, names...)...)
	}
	if err := m.prepare(ctx); err != nil {
		return err
	}
	option := "--no-simulate"
	if keepConfig {
		option = "--option=Dpkg::Options::=--force-confold"
	}
	return run(ctx, "apt-get", aptUpgrade(option, names...)...)
}

// Pending returns the packages that Upgrade would install or configure, and those whose updates it would leave out
// because they are on hold, are being phased in, or need another package removed. It first waits for any other apt:
// halfway through an installation nothing may be pending, and yet the server must not reboot.
func (m Manager) Pending(ctx context.Context) (names, keptBack []string, err error) {
	if err := m.awaitLock(ctx); err != nil {
		return nil, nil, err
	}
	cmd, pattern := command.New(ctx, "apt-get", aptUpgrade("--simulate")...), `(?m)^(?:Inst|Conf) ([^\s:]+)`
	if m.Family.RPM {
		cmd, pattern = command.New(ctx, "dnf", "-q", "-y", "check-update"), `(?m)^(\S+)\.\w+\s+\S+-\S+\s+\S+`
	}
	out, err := command.Capture(cmd)
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) && m.Family.RPM && exit.ExitCode() == 100 {
		err = nil // There are updates.
	}
	if err != nil {
		return nil, nil, fmt.Errorf("cannot list the updates: %w", fault.WithStderr(err))
	}
	for _, match := range regexp.MustCompile(pattern).FindAllSubmatch(out, -1) {
		names = append(names, string(match[1]))
	}
	for _, match := range regexp.MustCompile(`(?:kept back|due to phasing):((?:\n .*)+)`).FindAllSubmatch(out, -1) {
		keptBack = append(keptBack, strings.Fields(string(match[1]))...)
	}
	return lists.Unique(names), keptBack, nil
}

// Stamp returns a text that changes when a package is installed, or automatic upgrades are configured.
func (m Manager) Stamp() (stamp string) {
	for _, pattern := range []string{"var/lib/dpkg/status", "var/lib/rpm/*.sqlite", "etc/apt/apt.conf.d/*", "etc/dnf/*.conf", "etc/systemd/system/*timer*"} {
		files, _ := filepath.Glob(m.path(pattern))
		for _, file := range files {
			if info, err := os.Lstat(file); err == nil {
				stamp += fmt.Sprintln(file, info.ModTime().UnixNano())
			}
		}
	}
	return stamp
}

// Automatic returns the service that upgrades a package unattended, or "" if there is none.
func (m Manager) Automatic(ctx context.Context, name string) string {
	if m.Family.RPM {
		config, _ := os.ReadFile(m.path("etc/dnf/automatic.conf"))
		has := func(line string) bool { return regexp.MustCompile(`(?mi)^` + line).Match(config) }
		family, _, _ := strings.Cut(name, "-")
		applies := m.enabled("dnf-automatic-install.timer") || m.enabled("dnf-automatic.timer") && has(`apply_updates\s*=\s*(yes|true|on|1)`)
		if applies && !has(`exclude(pkgs)?\s*=.*`+regexp.QuoteMeta(family)) {
			return "dnf-automatic"
		}
		return ""
	}
	if _, err := os.Stat(m.path("usr/bin/unattended-upgrade")); err != nil || !m.enabled("apt-daily-upgrade.timer") {
		return ""
	}
	config, _ := command.Output(ctx, "apt-config", "dump")
	held, _ := command.Output(ctx, "apt-mark", "showhold", name)
	on, off := false, held != ""
	for line := range strings.Lines(config) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), ` "`)
		switch value = strings.TrimSuffix(value, `";`); strings.ToLower(key) {
		case "apt::periodic::unattended-upgrade":
			on = value != "0"
		case "apt::periodic::enable":
			off = off || value == "0"
		case "unattended-upgrade::package-blacklist::":
			matches, _ := regexp.MatchString("^(?:"+value+")", name)
			off = off || matches
		}
	}
	if on && !off {
		return "unattended-upgrades"
	}
	return ""
}

// enabled reports whether a timer is enabled, and not masked.
func (m Manager) enabled(timer string) bool {
	_, err := os.Lstat(m.path("etc/systemd/system/timers.target.wants/" + timer))
	mask, _ := os.Readlink(m.path("etc/systemd/system/" + timer))
	return err == nil && mask != os.DevNull
}

func (m Manager) path(name string) string { return filepath.Join("/", m.Root, name) }
