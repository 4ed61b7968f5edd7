// Package filelint knows which files should not be pushed or deleted. It is apart from package lint so that the daemon
// and the status can compare pushed files without linking the shell parser.
package filelint

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// Finding is a likely mistake in pushing a file. It converts to a lint.Finding.
type Finding struct {
	Name   string // "attributes" or "personal"
	Detail string // what is wrong, one line
	Remedy string // what to do instead
}

// Within returns the path of a file on this machine, and its path inside the root directory of the server
// (--root). path may be given in either form. Without a root directory, both are path.
func Within(root, path string) (real, inside string) {
	if root == "" {
		return path, path
	}
	if rest, found := strings.CutPrefix(path, strings.TrimSuffix(root, "/")+"/"); found {
		return path, "/" + rest
	}
	return filepath.Join(root, path), path
}

// Resolved returns a path without symbolic links before its last name.
func Resolved(file string) string {
	dir, err := filepath.EvalSymlinks(filepath.Dir(file))
	if err != nil {
		return file
	}
	return filepath.Join(dir, filepath.Base(file))
}

// hasHardLinkIn reports whether the file has several hard links, and one of them is dir or lies below it.
func hasHardLinkIn(info fs.FileInfo, dir string) (found bool) {
	if stat, ok := info.Sys().(*syscall.Stat_t); !ok || stat.Nlink < 2 || info.IsDir() {
		return false
	}
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil {
			return nil // a file that has just been removed
		}
		if other, err := d.Info(); err == nil && os.SameFile(info, other) {
			found = true
			return fs.SkipAll
		}
		return nil
	})
	return found
}

// File finds likely mistakes in pushing a file: capabilities and ACLs, which push does not copy, and
// files that must differ between servers. file is the result of Resolved on this machine, and inside the
// path on the nodes.
func File(p host.Paths, file, inside string, content []byte) (found []Finding) {
	for _, a := range []struct{ name, what, remedy string }{
		{"security.capability", "file capabilities, capabilities(7)", "set them on the nodes too: iwx-queue add -- setcap CAPABILITIES " + queue.Quote(inside)},
		{"system.posix_acl_access", "an access control list, acl(5)", "set it on the nodes too: iwx-queue add -- setfacl -m ENTRIES " + queue.Quote(inside)},
	} {
		if size, err := unix.Lgetxattr(file, a.name, nil); err == nil && size > 0 {
			found = append(found, Finding{Name: "attributes", Detail: fmt.Sprintf("%s has %s, which push does not copy", inside, a.what), Remedy: a.remedy})
		}
	}
	return append(found, Personal(p, file, inside, content)...)
}

// perServer returns the files that must differ between servers, by the reason. A path with a trailing slash stands for
// all files in that directory.
func perServer() map[string][]string {
	return map[string][]string{
		"it identifies this server: other servers would be mistaken for it": {
			"/etc/machine-id", "/var/lib/dbus/machine-id", "/etc/hostname", "/etc/HOSTNAME", "/etc/mailname", "/etc/machine-info", "/etc/hostid",
			"/etc/iscsi/initiatorname.iscsi", "/etc/nvme/hostid", "/etc/nvme/hostnqn", "/var/lib/systemd/random-seed",
		},
		"it is one of this server's keys: other servers could use it to impersonate this one": {"/etc/ssh/ssh_host_*", "/etc/wireguard/", "/etc/krb5.keytab"},
		"it lists this server's disks: other servers may fail to boot with it": {
			"/etc/fstab", "/etc/crypttab", "/etc/mdadm.conf", "/etc/mdadm/mdadm.conf", "/etc/initramfs-tools/conf.d/resume",
			"/boot/grub/grub.cfg", "/boot/grub2/grub.cfg", "/boot/loader/entries/",
		},
		"it contains this server's addresses: other servers would become unreachable": {
			"/etc/network/interfaces", "/etc/network/interfaces.d/", "/etc/netplan/", "/etc/systemd/network/", "/etc/dhcpcd.conf",
			"/etc/NetworkManager/system-connections/", "/etc/sysconfig/network-scripts/", "/etc/sysconfig/network/", "/etc/udev/rules.d/*persistent-net*",
		},
		"it contains this server's accounts: other servers would lose their own": {
			"/etc/passwd", "/etc/shadow", "/etc/group", "/etc/gshadow", "/etc/subuid", "/etc/subgid",
			"/etc/passwd-", "/etc/shadow-", "/etc/group-", "/etc/gshadow-",
		},
	}
}

// Personal is the part of File that finds a file which must differ between servers.
func Personal(p host.Paths, file, inside string, content []byte) (found []Finding) {
	_, resolvedInside := Within(p.Root, file)
	info, err := os.Lstat(file)
	isLinked := err == nil && !info.IsDir() && info.Sys().(*syscall.Stat_t).Nlink > 1
	for why, patterns := range perServer() {
		for _, pattern := range patterns {
			if Matches(inside, pattern) || Matches(resolvedInside, pattern) || isLinked && isHardLinkTo(p.Root, info, pattern) {
				return append(found, Finding{
					Name: "personal", Detail: fmt.Sprintf("%s: %s", inside, why),
					Remedy: "change it on each node with a command: iwx-queue add -n NODE -- COMMAND",
				})
			}
		}
	}

	// The installer of Debian gives this server's name to a loopback address: 127.0.1.1 NAME.
	if inside != "/etc/hosts" {
		return found
	}
	text, _ := os.ReadFile(p.Hostname)
	hostName, _, _ := strings.Cut(strings.TrimSpace(string(text)), ".")
	for line := range strings.Lines(string(content)) {
		line, _, _ = strings.Cut(line, "#")
		fields := strings.Fields(line)
		if len(fields) < 2 || !strings.HasPrefix(fields[0], "127.") && fields[0] != "::1" || hostName == "" || hostName == "localhost" {
			continue
		}
		if slices.ContainsFunc(fields[1:], func(name string) bool { return name == hostName || strings.HasPrefix(name, hostName+".") }) {
			return append(found, Finding{
				Name: "personal", Detail: fmt.Sprintf("%s lists this server's name (%s): other servers would resolve that name to themselves", inside, strings.Join(fields, " ")),
				Remedy: "remove the line, or use the server's real address",
			})
		}
	}
	return found
}

// Matches reports whether a name matches a shell pattern. One that ends with a slash stands for all that is below it.
func Matches(name, pattern string) bool {
	if strings.HasSuffix(pattern, "/") {
		return strings.HasPrefix(name, pattern)
	}
	matched, err := path.Match(pattern, name)
	return err == nil && matched
}

// isHardLinkTo reports whether file is a hard link to a file that matches the pattern.
func isHardLinkTo(root string, info fs.FileInfo, pattern string) bool {
	names, _ := filepath.Glob(filepath.Join(root, pattern))
	return slices.ContainsFunc(names, func(name string) bool {
		target, err := filepath.EvalSymlinks(name)
		return err == nil && hasHardLinkIn(info, target)
	})
}

// CheckNotState refuses the files of iwx on this server: another server with its state and keys would become a
// second manager. It finds a symbolic or a hard link to them too, without opening the file, since
// closing it would drop SQLite's locks.
func CheckNotState(p host.Paths, path string) error {
	info, err := os.Lstat(path)
	for _, dir := range []string{p.Lib, p.Run, p.HAProxyRun, p.Health} {
		if err == nil && (host.Within(path, dir) || host.Within(Resolved(path), Resolved(dir)) || hasHardLinkIn(info, dir)) {
			return fault.Hint(fault.New(fault.Usage, "%s is part of iwx's state in %s: it would give the nodes this server's identity", path, dir),
				"iwx-queued already sends the nodes what they need; to make another server the manager: iwx-cluster-setup restore")
		}
	}
	return nil
}

// generated matches the notice at the top of the files that iwx writes.
var generated = input.Pattern(`(?m)^(#|;|//|--) .*((Written|Generated|Made) by iwx|iwx-\w+\(8\) (over)?writes)`)

// NoticeSize is how many bytes of a file Managed looks at.
const NoticeSize = 512

// Managed reports whether iwx maintains the file on each server by itself. inside is its path on the nodes.
func Managed(inside string, content []byte) bool {
	return IsInOwnDirectory(inside) || generated().Match(content[:min(len(content), NoticeSize)])
}

// IsInOwnDirectory is the part of Managed that only needs the path.
func IsInOwnDirectory(inside string) bool {
	hasName := strings.Contains(inside, "/iwx/") || strings.HasSuffix(inside, "/iwx")
	return hasName && host.Within(inside, "/etc") && !host.Within(inside, host.At("").Templates)
}

// CheckDeletable refuses a deleting push of a directory that belongs to the whole system or to the shared storage.
func CheckDeletable(inside string, shares []string) error {
	parent := path.Dir(inside)
	if parent == "/" || parent == "/usr" || parent == "/var" && inside != "/var/www" {
		return fault.Hint(fault.New(fault.Usage, "cannot use --delete on %s: each node has files of its own there", inside),
			"name the files or directories in it that you manage")
	}
	for _, share := range shares {
		if host.Within(inside, share) || host.Within(share, inside) {
			return fault.Hint(fault.New(fault.Usage, "cannot use --delete on %s: it overlaps the shared storage %s", inside, share),
				"delete shared files once, on the manager")
		}
	}
	return nil
}
