package lint

import (
	"slices"
	"strings"

	"iwx/lib/queue"
)

// wantsTerminal checks whether s prompts or edits on a terminal, which a queued command does not have. It
// returns the offending program or usage and the advice for the user, or "" if s needs no terminal.
func wantsTerminal(s *simple) (what, remedy string) {
	args, program := s.args(), s.program()
	const push = "edit the file here, then copy it to the nodes: iwx-queue push FILE"
	switch program {
	case "nano", "vipw", "vigr", "sudoedit", "vimdiff":
		return program, push
	case "vi", "vim", "emacs":
		if !hasShort(args, "s", "cSuUiTtw") && !hasLong(args, "--batch") { // a script is the editor
			return program, push
		}
	case "less", "more", "most", "mc", "htop", "btop", "atop", "iftop", "nload", "nmtui", "dialog", "whiptail", "mysql_secure_installation",
		"login", "cfdisk", "cgdisk", "mcedit", "mutt", "select-editor":
		return program, "omit it, or use a non-interactive command"
	case "screen", "tmux":
		if len(args) == 0 {
			return program, "run long-lived services as a unit; see systemd.service(5)"
		}
	case "iotop":
		if !hasShort(args, "b", "ndpuU") && !hasLong(args, "--batch") {
			return program, "iotop -b -n 1"
		}
	case "update-alternatives":
		if hasLong(args, "--config") || hasLong(args, "--all") {
			return "update-alternatives --config", "update-alternatives --set NAME PATH"
		}
	case "docker", "podman":
		if verb := slices.IndexFunc(args, func(a string) bool { return a == "exec" || a == "run" }); verb >= 0 {
			flags := args[verb+1:]
			if end := slices.IndexFunc(flags, func(a string) bool { return !strings.HasPrefix(a, "-") }); end >= 0 {
				flags = flags[:end]
			}
			if hasShort(flags, "t", "eulhpvw") && !hasShort(flags, "d", "eulhpvw") || hasLong(flags, "--tty") {
				return program + " " + args[verb] + " -t", "omit -t"
			}
		}
	case "top":
		if !hasShort(args, "b", "dnopuUwE") && !hasLong(args, "--batch-mode") {
			return program, "top -b -n 1"
		}
	case "visudo":
		if !hasShort(args, "c", "fx") && !hasLong(args, "--check") {
			return program, push
		}
	case "crontab":
		if hasShort(args, "e", "u") {
			return program, "push a file instead: iwx-queue push /etc/cron.d/NAME"
		}
	case "systemctl":
		if verb, _ := systemctlArgs(s); verb == "edit" && !hasLong(args, "--stdin") {
			return "systemctl edit", push
		}
	case "apt-get", "apt", "aptitude", "dnf", "yum", "microdnf", "zypper":
		return packagePrompt(s)
	case "dpkg-reconfigure":
		silent := slices.ContainsFunc(s.env, func(kv string) bool { return strings.HasPrefix(kv, "DEBIAN_FRONTEND=") })
		if !silent && !hasShort(args, "f", "fp") && !hasLong(args, "--frontend") && !hasLong(args, "--default-priority") {
			return program, "preseed the answers: debconf-set-selections, then dpkg-reconfigure -f noninteractive PACKAGE"
		}
	}
	return "", ""
}

// packageOptions returns the short and the long options of a package manager that take a value.
func packageOptions(program string) (values string, longs []string) {
	switch program {
	case "dnf", "yum", "microdnf":
		return "cdeRx", strings.Fields(`--enablerepo --disablerepo --enable-repo --disable-repo --repo --repoid --repofrompath
			--exclude --excludepkgs --disableexcludes --enableplugin --disableplugin --setopt --setvar --config --installroot
			--releasever --forcearch --destdir --downloaddir --color --comment --debuglevel --errorlevel --rpmverbosity
			--randomwait --advisory --advisories --bz --bzs --cve --cves --sec-severity --secseverity`)
	case "zypper":
		return "cCpRt", strings.Fields(`--config --root --installroot --reposd-dir --cache-dir --raw-cache-dir --solv-cache-dir
			--pkg-cache-dir --plus-repo --plus-content --releasever --table-style --userdata`)
	}
	return "octa", strings.Fields("--option --config-file --target-release --default-release --host-architecture")
}

// packagePrompt checks whether the package manager s would ask for confirmation. It returns the offending
// usage and the same command with the option that answers yes, or "" if s would not ask.
func packagePrompt(s *simple) (what, remedy string) {
	args, program := s.args(), s.program()
	values, longs := packageOptions(program)
	words := operands(args, values, longs...)
	if s.input || len(words) == 0 { // yes | apt-get install
		return "", ""
	}
	askingVerbs := []string{"install", "remove", "purge", "upgrade", "dist-upgrade", "full-upgrade", "safe-upgrade", "autoremove", "autopurge",
		"erase", "reinstall", "downgrade", "distro-sync", "dup", "update", "patch", "rm", "in", "up", "groupinstall", "build-dep"}
	if strings.HasPrefix(program, "apt") {
		askingVerbs = slices.DeleteFunc(askingVerbs, func(verb string) bool { return verb == "update" })
	}
	answered := hasShort(args, "yYs", values) || slices.Contains(args, "-qq") || slices.ContainsFunc(args, func(a string) bool {
		return slices.Contains([]string{
			"--yes", "--assume-yes", "--assumeyes", "--assumeno", "--assume-no", "--force-yes", "--non-interactive", "--quiet=2", "-q=2",
			"--simulate", "--just-print", "--dry-run", "--no-act", "--recon", "--print-uris", "--no-confirm",
		}, a)
	}) || program == "zypper" && hasShort(args, "nD", "")
	if answered || !slices.Contains(askingVerbs, words[0]) {
		return "", ""
	}
	flag := "-y"
	if program == "zypper" {
		flag = "--non-interactive"
	}
	advised := slices.Concat(s.before, quoteWords(slices.Insert(slices.Clone(s.argv), 1, flag)))
	return program + " " + words[0] + " without " + flag, strings.Join(advised, " ")
}

// WantsInput returns the first program in c that reads its instructions from
// standard input and has none: a shell without a script, chpasswd(8), mysql(1).
// It returns "" if there is no such program.
func WantsInput(c *queue.Command) string {
	if c.Stdin != nil || len(c.Argv) == 0 || c.Argv[0] == "" {
		return ""
	}
	for _, s := range simpleCommands(c) {
		if !isHelp(s.args()) && readsInput(&s) {
			return s.program()
		}
	}
	return ""
}

// readsInput reports whether a command reads its instructions from standard input, and has none.
func readsInput(s *simple) bool {
	if s.input {
		return false
	}
	args, program := s.args(), s.program()
	if s.readsScript() {
		return true
	}
	switch program {
	case "chpasswd", "chgpasswd", "batch":
		return true
	case "tee": // it empties the file
		return !hasShort(args, "a", "") && !hasLong(args, "--append") && len(operands(args, "")) > 0
	case "newusers", "debconf-set-selections", "iptables-restore", "ip6tables-restore":
		return len(operands(args, "csTM")) == 0
	case "python", "python3", "perl", "php":
		code := hasShort(args, "cemrEVvilRfB", "") // the code is in an argument, or there is none
		return slices.Contains(args, "-") || len(operands(args, "")) == 0 && !code
	case "passwd":
		other := func(a string) bool { return strings.HasPrefix(a, "--") && a != "--stdin" }
		return !hasShort(args, "adeluSiwxnk", "") && !slices.ContainsFunc(args, other)
	case "mysql", "mariadb":
		return !hasShort(args, "eV?", "hPuDS") && !hasLong(args, "--execute")
	case "psql":
		return !hasShort(args, "cflV", "hpUdovFRTP") && !hasLong(args, "--command") && !hasLong(args, "--file") && !hasLong(args, "--list")
	case "crontab":
		list := operands(args, "u")
		return slices.Contains(args, "-") || len(list) == 0 && !hasShort(args, "elrin", "u")
	case "at":
		return !hasShort(args, "fldcrV", "qt")
	case "patch":
		return !hasShort(args, "iv", "pdoDFVzBYr") && !hasLong(args, "--input") && len(operands(args, "pdoDFVzBYr")) < 2
	}
	return false
}
