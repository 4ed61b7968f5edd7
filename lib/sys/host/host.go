// Package host describes this server: its identity, operating system, addresses,
// local users, mounts, and the paths of iwx on it. Apart from the identity of a root
// directory, it changes nothing.
//
// The facts come from files and system calls, never from other programs:
// machine-id(5), hostname(5), os-release(5), passwd(5), proc(5), sd_booted(3)
// and, for containers, what systemd-detect-virt(1) looks at.
//
// Below a root directory (Paths.Sandboxed) the identity is the root's own, so that
// several servers can live on one machine; kernel and architecture stay those
// of the machine.
package host

import (
	"errors"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
)

// Facts describes a server. The JSON form is sent by a joining
// node to the manager: tags are never renamed, and fields only added.
type Facts struct {
	MachineID string    `json:"machine_id"` // 32 lower-case hexadecimal digits
	Hostname  string    `json:"hostname"`   // as the kernel has it, may have dots
	OS        OS        `json:"os"`
	Arch      string    `json:"arch"`                // as Go names it: amd64, arm64
	Kernel    string    `json:"kernel"`              // release, uname -r
	BootID    string    `json:"boot_id"`             // a new UUID at every boot
	Container string    `json:"container,omitempty"` // "docker", "lxc", …; "" on a machine or VM
	Systemd   bool      `json:"systemd"`             // systemd is PID 1
	UID       int       `json:"uid"`                 // effective, of the process that asked
	Addresses []Address `json:"addresses"`           // in the order of the interfaces
	Users     []User    `json:"users"`               // ordinary ones, see FirstUID
	Services  []User    `json:"services,omitempty"`  // of the services that a cluster carries
	Network   *Network  `json:"network,omitempty"`   // nil if an earlier version has stored the facts
}

// Read collects the facts of the server below root. Given addresses replace
// those found on the interfaces: each must be a loopback address or an
// interface's. Without them, all addresses are listed.
//
// Errors: a missing or unfit machine-id (with a hint), an unreadable hostname
// or os-release, an address that is not here. A missing passwd file below a
// root directory means no users.
func Read(root string, given ...netip.Addr) (Facts, error) {
	p := At(root)
	id, err := ReadMachineID(root)
	if err != nil {
		return Facts{}, err
	}
	f := Facts{
		MachineID: id,
		Arch:      runtime.GOARCH,
		BootID:    BootID(),
		Kernel:    firstLine("/proc/sys/kernel/osrelease"),
		Container: container("/"),
		Systemd:   SystemdRunning(),
		UID:       os.Geteuid(),
	}
	if f.Hostname, err = readHostname(p); err != nil {
		return Facts{}, err
	}
	if f.OS, err = readOS(p); err != nil {
		return Facts{}, err
	}
	if f.Addresses, err = addresses(given); err != nil {
		return Facts{}, err
	}
	f.Network = &Network{}
	if !p.Sandboxed() {
		_, noNFT := exec.LookPath("nft")
		f.Network.NoNFTables = noNFT != nil
		f.Network.Outward, f.Network.NoIPv6 = Outward(f.Addresses), !SourceTo(Internet()[1]).IsValid()
	}
	if f.Users, f.Services, err = readUsers(p.Passwd); err != nil {
		return Facts{}, err
	}
	return f, nil
}

// BootID returns a UUID that is new at every boot, or "" if it cannot be read.
func BootID() string { return firstLine("/proc/sys/kernel/random/boot_id") }

// firstLine returns the first line of a small file, "" if there is none.
func firstLine(path string) string {
	data, _ := os.ReadFile(path)
	line, _, _ := strings.Cut(string(data), "\n")
	return strings.TrimSpace(line)
}

// SystemdRunning reports whether systemd is PID 1 on this machine.
func SystemdRunning() bool { return bootedBy("/") }

// bootedBy follows sd_booted(3): systemd makes the directory before anything
// else, and no other init does.
func bootedBy(sys string) bool {
	info, err := os.Lstat(filepath.Join(sys, "run/systemd/system"))
	return err == nil && info.IsDir()
}

// container returns the name of the container manager, "" if there is none. sys is "/"
// except in tests.
func container(sys string) string {
	if kind := firstLine(filepath.Join(sys, "run/systemd/container")); kind != "" {
		return kind
	}
	// Only root can read the environment of PID 1, and everyone the files below.
	environ, _ := os.ReadFile(filepath.Join(sys, "proc/1/environ"))
	for v := range strings.SplitSeq(string(environ), "\x00") {
		if kind, ok := strings.CutPrefix(v, "container="); ok && kind != "" {
			return kind
		}
	}
	for _, mark := range []struct{ file, kind string }{{".dockerenv", "docker"}, {"run/.containerenv", "podman"}} {
		if _, err := os.Lstat(filepath.Join(sys, mark.file)); err == nil {
			return mark.kind
		}
	}
	return ""
}

// readHostname returns the name of the server. Below a root directory, that is in a file.
func readHostname(p Paths) (string, error) {
	if !p.Sandboxed() {
		return os.Hostname()
	}
	data, err := os.ReadFile(p.Hostname)
	if err != nil {
		return "", fault.Hint(err, "run iwx-cluster-setup with this root directory first")
	}
	for line := range strings.Lines(string(data)) {
		line = strings.TrimSpace(line)
		if line != "" && !strings.HasPrefix(line, "#") {
			return line, nil
		}
	}
	return "", fault.New(fault.Failed, "%s: contains no host name", p.Hostname)
}

// OS is the operating system, from os-release(5).
type OS struct {
	ID      string   `json:"id"`             // "debian", "rocky"
	Version string   `json:"version"`        // VERSION_ID, "12"; "" on rolling releases
	Like    []string `json:"like,omitempty"` // ID_LIKE, nearest first
}

// String returns "debian 12".
func (o OS) String() string { return strings.TrimSpace(o.ID + " " + o.Version) }

// IsLike reports whether the system is family or derived from it.
func (o OS) IsLike(family string) bool {
	return o.ID == family || slices.Contains(o.Like, family)
}

// readOS reads the root's own os-release if it has one, else the machine's.
func readOS(p Paths) (OS, error) {
	for _, path := range []string{p.OSRelease, "/etc/os-release", "/usr/lib/os-release"} {
		data, err := os.ReadFile(path)
		if err == nil {
			return parseOSRelease(string(data)), nil
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return OS{}, err
		}
	}
	// os-release(5): without the file, the id is "linux".
	return OS{ID: "linux"}, nil
}

// parseOSRelease takes the last assignment of a key, as a shell would. Quotes
// are removed; the fields wanted here hold nothing that needs more.
func parseOSRelease(text string) OS {
	o := OS{ID: "linux"}
	for line := range strings.Lines(text) {
		key, value, ok := strings.Cut(strings.TrimSpace(line), "=")
		if !ok {
			continue
		}
		value = strings.Trim(value, `"'`)
		switch key {
		case "ID":
			o.ID = value
		case "VERSION_ID":
			o.Version = value
		case "ID_LIKE":
			o.Like = strings.Fields(value)
		}
	}
	return o
}

// ReadPID returns the process id in the pid file of a daemon, 0 if the file is missing or empty. The
// process may have ended.
func ReadPID(path string) (int, error) {
	text, err := atomicfile.ReadText(path)
	if err != nil || text == "" {
		return 0, err
	}
	pid, err := strconv.Atoi(strings.TrimSpace(text))
	if err != nil || pid <= 1 {
		return 0, fault.New(fault.Failed, "%s contains %.20q instead of a process id", path, text)
	}
	return pid, nil
}

// Address is an address of this server with the network it is in.
type Address struct {
	Prefix    netip.Prefix `json:"prefix"` // the address itself and its mask, 192.0.2.7/24
	Interface string       `json:"interface"`
	Loopback  bool         `json:"loopback,omitempty"`
}

// Addr returns the address without its mask.
func (a Address) Addr() netip.Addr { return a.Prefix.Addr() }

// Find returns the entry for addr.
func (f Facts) Find(addr netip.Addr) (Address, bool) {
	for _, a := range f.Addresses {
		if a.Addr() == addr.Unmap() {
			return a, true
		}
	}
	return Address{}, false
}

// LacksAddress reports whether it is certain that no interface has the address.
func LacksAddress(addr netip.Addr) bool {
	_, err := addresses([]netip.Addr{addr})
	return err != nil && fault.CodeOf(err) == fault.Usage
}

// addresses returns the given addresses with their interfaces and masks, and fails for one that this
// server does not have. If none are given, it returns those of all interfaces.
func addresses(given []netip.Addr) ([]Address, error) {
	present, err := Addresses()
	if err != nil || len(given) == 0 {
		return present, err
	}
	var chosen []Address
	for _, addr := range given {
		addr = addr.Unmap()
		// The kernel answers to every address of a loopback network, 127.0.0.0/8.
		i := slices.IndexFunc(present, func(a Address) bool {
			return a.Addr() == addr || a.Loopback && addr.IsLoopback() && a.Prefix.Contains(addr)
		})
		if i < 0 {
			return nil, fault.Hint(fault.New(fault.Usage, "address %s is not assigned to any local interface", addr), "ip -brief address")
		}
		a := present[i]
		a.Prefix = netip.PrefixFrom(addr, a.Prefix.Bits())
		chosen = append(chosen, a)
	}
	return chosen, nil
}

// Addresses returns the addresses of this server, in the order of its interfaces.
func Addresses() ([]Address, error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	var list []Address
	for _, i := range interfaces {
		addrs, err := i.Addrs()
		if err != nil {
			return nil, err
		}
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil {
				list = append(list, Address{Prefix: p, Interface: i.Name, Loopback: p.Addr().IsLoopback()})
			}
		}
	}
	return list, nil
}
