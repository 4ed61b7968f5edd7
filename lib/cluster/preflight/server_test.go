package preflight

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster/prereq"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/host"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/testenv"
)

// fake returns a manager that passes all checks, with a Sys of its own and without programs.
func fake(t *testing.T) Host {
	t.Helper()
	return Host{
		Paths: host.At(""),
		Role:  Manager,
		Facts: host.Facts{
			OS: host.OS{ID: "debian", Version: "12"}, Arch: "amd64", Kernel: "6.1.0", Systemd: true,
			Addresses: []host.Address{
				{Prefix: netip.MustParsePrefix("127.0.0.1/8"), Interface: "lo", Loopback: true},
				{Prefix: netip.MustParsePrefix("192.0.2.1/24"), Interface: "eth0"},
				{Prefix: netip.MustParsePrefix("192.0.2.2/24"), Interface: "eth0"},
				{Prefix: netip.MustParsePrefix("fe80::1/64"), Interface: "eth0"},
			},
		},
		QuorumIP: netip.MustParseAddr("192.0.2.1"),
		Port:     2480,
		Sys:      t.TempDir(),
		Command: func(_ context.Context, name string, _ ...string) ([]byte, error) {
			return nil, &exec.Error{Name: name, Err: exec.ErrNotFound}
		},
		ProbeAddress: func(context.Context, string, netip.Addr) (net.HardwareAddr, error) { return nil, nil },
	}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestProbes(t *testing.T) {
	lo := host.Address{Prefix: netip.MustParsePrefix("127.0.0.1/8"), Interface: "lo", Loopback: true}
	lo2 := host.Address{Prefix: netip.MustParsePrefix("127.0.0.2/8"), Interface: "lo", Loopback: true}
	toAdd := func(quorum string) func(*Host) {
		return func(s *Host) {
			s.Facts.Addresses, s.QuorumIP, s.AddsIP = s.Facts.Addresses[:2], netip.MustParseAddr(quorum), true
		}
	}
	tests := []struct {
		name   string
		change func(s *Host)
		check  string
		want   prereq.Status
		detail string // part of it
		remedy string
	}{
		{"root", nil, prereq.NameRoot, prereq.OK, "running as root", ""},
		{"user", func(s *Host) { s.Facts.UID = 1000 }, prereq.NameRoot, prereq.Fail, "1000", "sudo"},
		{"user below a root", func(s *Host) { s.Facts.UID = 1000; s.Paths = host.At("/tmp/r") }, prereq.NameRoot, prereq.OK, "/tmp/r", ""},
		{"systemd", nil, prereq.NameSystemd, prereq.OK, "PID 1", ""},
		{"no systemd", func(s *Host) { s.Facts.Systemd = false }, prereq.NameSystemd, prereq.Warn, "not PID 1", "iwx-queued"},
		{"systemd below a root", func(s *Host) { s.Paths = host.At("/tmp/r") }, prereq.NameSystemd, prereq.Skip, "root directory", ""},
		{"os", nil, prereq.NameOS, prereq.OK, "debian 12, amd64, Linux 6.1.0", ""},
		{"unknown os", func(s *Host) { s.Facts.OS = host.OS{ID: "linux"} }, prereq.NameOS, prereq.Warn, "os-release", ""},
		{"another os", func(s *Host) { s.Facts.OS = host.OS{ID: "arch"} }, prereq.NameOS, prereq.Warn, "arch is not supported; iwx", ""},
		{"an old os", func(s *Host) { s.Facts.OS = host.OS{ID: "rocky", Version: "8.10", Like: []string{"rhel"}} }, prereq.NameOS, prereq.Fail, "rocky 8.10 is too old", "use Enterprise Linux 9 or later"},
		{"no state", nil, prereq.NameState, prereq.OK, "not part", ""},
		{"same state", func(s *Host) { s.Existing = Existing{Manager, "c1", true} }, prereq.NameState, prereq.OK, "already set up as the manager of c1", ""},
		{"other state", func(s *Host) { s.Existing = Existing{Node, "c2", false} }, prereq.NameState, prereq.Fail, "already the node of cluster c2", "reset"},
		{"addresses", nil, prereq.NameAddresses, prereq.OK, "192.0.2.1/24 192.0.2.2/24", ""},
		{"public quorum IP despite a private network", func(s *Host) {
			s.New, s.Facts.Addresses = true, append(s.Facts.Addresses[:2], host.Address{Prefix: netip.MustParsePrefix("10.0.0.1/32")})
		}, prereq.NameAddresses, prereq.Fail, "is a public address", "private network"},
		{"one address", func(s *Host) { s.Facts.Addresses = s.Facts.Addresses[:2] }, prereq.NameAddresses, prereq.OK, "192.0.2.1/24", ""},
		{"no address", func(s *Host) { s.Facts.Addresses = nil }, prereq.NameAddresses, prereq.Fail, "none", "ip address add"},
		{"quorum IP elsewhere", func(s *Host) { s.QuorumIP = netip.MustParseAddr("192.0.2.9") }, prereq.NameAddresses, prereq.Fail, "192.0.2.9 is not one of", "--quorum-ip"},
		{"loopback below a root", func(s *Host) {
			s.Paths = host.At("/tmp/r")
			s.Facts.Addresses = []host.Address{lo, lo2}
			s.QuorumIP = lo2.Addr()
		}, prereq.NameAddresses, prereq.OK, "127.0.0.2/8", ""},
		{"quorum IP", nil, prereq.NameQuorumIP, prereq.OK, "192.0.2.1/24 on eth0", ""},
		{"no quorum IP", func(s *Host) { s.QuorumIP = netip.Addr{} }, prereq.NameQuorumIP, prereq.Fail, "no quorum IP", "--quorum-ip"},
		{"quorum IP absent", func(s *Host) { s.QuorumIP = netip.MustParseAddr("192.0.2.9") }, prereq.NameQuorumIP, prereq.Fail, "192.0.2.9", "ip -brief"},
		{"quorum IP to add", toAdd("192.0.2.9"), prereq.NameQuorumIP, prereq.OK, "192.0.2.9 is unused; iwx will add it", ""},
		{"quorum IP to add is the second address", toAdd("192.0.2.9"), prereq.NameAddresses, prereq.OK, "192.0.2.1/24", ""},
		{"quorum IP to add is the only address", toAdd("192.0.2.1"), prereq.NameAddresses, prereq.OK, "192.0.2.1", ""},
		{"quorum IP to add in another network", toAdd("198.51.100.9"), prereq.NameQuorumIP, prereq.Fail, "not in any of this server's networks", "192.0.2.0/24"},
		{"quorum IP to add is in use", func(s *Host) {
			toAdd("192.0.2.9")(s)
			s.ProbeAddress = func(context.Context, string, netip.Addr) (net.HardwareAddr, error) {
				return net.HardwareAddr{2, 0, 0, 0, 0, 7}, nil
			}
		}, prereq.NameQuorumIP, prereq.Fail, "192.0.2.9 is already in use", "choose another"},
		{"new manager without the NFS server", func(s *Host) { s.New, s.Storage.Enabled = true, true }, prereq.NameNFSServer, prereq.Skip, "not installed yet", ""},
		{"new node without the NFS client", func(s *Host) { s.New, s.Storage.Enabled, s.Role = true, true, Node }, prereq.NameNFSClient, prereq.Fail, "not installed", "nfs-common"},
		{"quorum IP on loopback", func(s *Host) { s.QuorumIP = lo.Addr() }, prereq.NameQuorumIP, prereq.Fail, "loopback", "nodes can reach"},
		{"quorum IP of a second manager", func(s *Host) {
			s.ProbeAddress = func(_ context.Context, link string, addr netip.Addr) (net.HardwareAddr, error) {
				if link != "eth0" || addr != s.QuorumIP {
					return nil, errors.New("not what was to be asked")
				}
				return net.HardwareAddr{2, 0, 0, 0, 0, 7}, nil
			}
		}, prereq.NameQuorumIP, prereq.Fail, "another host on eth0 (02:00:00:00:00:07) also has 192.0.2.1", "choose another"},
		{"loopback quorum IP below a root", func(s *Host) { s.QuorumIP = lo.Addr(); s.Paths = host.At("/tmp/r") }, prereq.NameQuorumIP, prereq.OK, "lo", ""},
		{"no container", nil, prereq.NameContainer, prereq.OK, "not a container", ""},
		{"container", func(s *Host) { s.Facts.Container = "lxc" }, prereq.NameContainer, prereq.Warn, "lxc", "virtual machine"},
		{"node in a container", func(s *Host) { s.Facts.Container = "lxc"; s.Role = Node }, prereq.NameContainer, prereq.Warn, "NFS mounts", "virtual machine"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s := fake(t)
			if tt.change != nil {
				tt.change(&s)
			}
			checkOne(t, s, tt.check, Result{tt.want, tt.detail, tt.remedy})
		})
	}
}

// checkOne runs one probe of s, and compares the result. The texts of want are parts of the real
// ones.
func checkOne(t *testing.T, s Host, name string, want Result) {
	t.Helper()
	i := slices.IndexFunc(s.Probes(), func(p Probe) bool { return p.Name == name })
	if i < 0 {
		t.Fatalf("no probe %s for a %s", name, s.Role)
	}
	got := s.Probes()[i].Run(t.Context())
	if got.Status != want.Status || !strings.Contains(got.Detail, want.Detail) || !strings.Contains(got.Remedy, want.Remedy) {
		t.Errorf("%s: %+v, want %+v", name, got, want)
	}
	if (got.Status == prereq.OK || got.Status == prereq.Skip) && got.Remedy != "" {
		t.Errorf("%s: a remedy without an ill: %+v", name, got)
	}
}

func TestEveryProbeHasAKnownName(t *testing.T) {
	for _, role := range []Role{Manager, Node} {
		s := fake(t)
		s.Role = role
		for _, p := range s.Probes() {
			if !slices.Contains(prereq.Names(), p.Name) {
				t.Errorf("%s: probe %q is not among Names", role, p.Name)
			}
		}
	}
}

func TestWholeServerBelowARoot(t *testing.T) {
	s := fake(t)
	s.Paths = host.At(t.TempDir())
	s.Facts.Addresses = []host.Address{
		{Prefix: netip.MustParsePrefix("127.0.0.1/8"), Interface: "lo", Loopback: true},
		{Prefix: netip.MustParsePrefix("127.0.0.2/8"), Interface: "lo", Loopback: true},
	}
	s.QuorumIP, s.Port = netip.MustParseAddr("127.0.0.2"), testenv.FreePort(t, "127.0.0.2").Port()
	if err := prereq.Err(Run(t.Context(), s.Probes(), 10*time.Second)); err != nil {
		t.Error(err)
	}
}

func TestPorts(t *testing.T) {
	for _, listen := range []string{"127.0.0.1", "0.0.0.0", "::"} {
		t.Run(listen, func(t *testing.T) {
			l, err := net.Listen("tcp", net.JoinHostPort(listen, "0"))
			if err != nil {
				t.Skip(err) // no IPv6 here
			}
			defer l.Close()
			s := fake(t)
			s.Sys = "/"
			s.QuorumIP = netip.MustParseAddr("127.0.0.1")
			s.Port = uint16(l.Addr().(*net.TCPAddr).Port)
			checkOne(t, s, prereq.NamePorts, Result{prereq.Fail, fmt.Sprintf("(pid %d)", os.Getpid()), "[cluster] port"})
			s.Sys = t.TempDir() // as without root
			checkOne(t, s, prereq.NamePorts, Result{prereq.Fail, "another program", "ss -ltnp"})
			l.Close()
			checkOne(t, s, prereq.NamePorts, Result{prereq.OK, "free", ""})
		})
	}
	absent := fake(t) // an address that is not up yet, IP_FREEBIND
	checkOne(t, absent, prereq.NamePorts, Result{prereq.OK, "free on 192.0.2.1", ""})
	absent.QuorumIP = netip.MustParseAddr("2001:db8::1")
	checkOne(t, absent, prereq.NamePorts, Result{prereq.OK, "free on 2001:db8::1", ""})
}

func TestPortTakenByOurDaemon(t *testing.T) {
	s := fake(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	s.QuorumIP, s.Port = netip.MustParseAddr("127.0.0.1"), uint16(l.Addr().(*net.TCPAddr).Port)
	table := "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n" +
		"   0: 010200C0:09B0 00000000:0000 01 00000000:00000000 00:00000000 00000000     0        0 11 1 0\n" +
		fmt.Sprintf("   1: 0100007F:%04X 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 77 1 0\n", s.Port)
	write(t, filepath.Join(s.Sys, "proc/self/net/tcp"), table)
	write(t, filepath.Join(s.Sys, "proc/42/comm"), "iwx-queued\n")
	if err := os.MkdirAll(filepath.Join(s.Sys, "proc/42/fd"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("socket:[77]", filepath.Join(s.Sys, "proc/42/fd/5")); err != nil {
		t.Fatal(err)
	}
	if got := s.ports(t.Context()); got.Status != prereq.Fail || !strings.Contains(got.Detail, "iwx-queued (pid 42)") {
		t.Errorf("a daemon of another cluster: %+v", got)
	}
	s.Existing = Existing{Manager, "c1", true}
	if got := s.ports(t.Context()); got.Status != prereq.OK {
		t.Errorf("our own daemon: %+v", got)
	}
	write(t, filepath.Join(s.Sys, "proc/100/comm"), "iwx-api\n") // sorts before 42
	if err := os.Mkdir(filepath.Join(s.Sys, "proc/100/fd"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("socket:[77]", filepath.Join(s.Sys, "proc/100/fd/3")); err != nil {
		t.Fatal(err)
	}
	if got := s.ports(t.Context()); got.Status != prereq.OK {
		t.Errorf("our own daemon, which shares the socket with iwx-api: %+v", got)
	}
	if list := sockets.Owners(s.Sys, "tcp", netip.MustParseAddrPort("192.0.2.1:2480")); list != nil {
		t.Errorf("a connection was taken for a listener: %v", list)
	}
}

func TestDisk(t *testing.T) {
	s := fake(t)
	s.Paths = host.At(t.TempDir())
	checkOne(t, s, prereq.NameDisk, Result{prereq.OK, "MiB free for " + s.Paths.Lib, ""})
	s.Paths.Lib = "/proc/iwx" // a file system without room
	checkOne(t, s, prereq.NameDisk, Result{prereq.Fail, "has 0 MiB free, but 256 MiB are needed", "df -h"})
}

// A tmpfs of one megabyte, mounted where tests may do that.
func TestSmallDisk(t *testing.T) {
	testenv.NeedRoot(t)
	s := fake(t)
	s.Paths.Lib = t.TempDir()
	if err := unix.Mount("tmpfs", s.Paths.Lib, "tmpfs", 0, "size=1m"); err != nil {
		t.Skip(err) // not root, or a container
	}
	defer unix.Unmount(s.Paths.Lib, 0)
	checkOne(t, s, prereq.NameDisk, Result{prereq.Fail, "has 1 MiB free", "df -h"})
}

func TestClockSync(t *testing.T) {
	if r := fake(t).clockResult(unix.STA_PLL); r.Status != prereq.OK {
		t.Errorf("synchronised: %+v", r)
	}
	// The hint works with installed programs; a minimal Debian has hardly any.
	for _, tt := range []struct{ os, file, remedy string }{
		{"debian", "", "apt-get -y install systemd-timesyncd"},
		{"debian", "lib/systemd/systemd-timesyncd", "systemctl enable --now systemd-timesyncd"},
		{"debian", "usr/sbin/chronyd", "systemctl enable --now chrony;"},
		{"debian", "usr/sbin/ntpd", "systemctl enable --now ntpsec"},
		{"fedora", "", "dnf -y install chrony && systemctl enable --now chronyd"},
		{"rhel", "usr/sbin/chronyd", "systemctl enable --now chronyd;"},
		{"arch", "", "apt-get -y install systemd-timesyncd"},
	} {
		s := fake(t)
		s.Facts.OS.ID = tt.os
		if tt.file != "" {
			write(t, filepath.Join(s.Sys, tt.file), "")
		}
		if r := s.clockResult(unix.STA_UNSYNC | unix.STA_PLL); r.Status != prereq.Warn || !strings.HasPrefix(r.Remedy, tt.remedy) {
			t.Errorf("%s with %q: %+v, want %s", tt.os, tt.file, r, tt.remedy)
		}
	}
	s := fake(t)
	s.Facts.Container = "lxc"
	if r := s.clockResult(unix.STA_UNSYNC); !strings.Contains(r.Remedy, "this container's host") {
		t.Errorf("in a container: %+v", r)
	}
	if r := fake(t).clockSync(t.Context()); !strings.HasSuffix(r.Detail, "synchronised") {
		t.Errorf("this machine: %+v", r)
	}
}

func TestSourcePorts(t *testing.T) {
	for _, tt := range []struct {
		name, bounds, reserved string
		want                   Result
	}{
		{"the kernel's own", "32768\t60999\n", "\n", Result{prereq.OK, "cannot occupy", ""}},
		{"widened", "1024 65535", "", Result{prereq.Warn, "2480,2481,10025,10080,10110,10143,10443,10465,10587,10993,10995,14190", "=2480,2481,10025"}},
		{"widened above the API", "10000 65535", "", Result{prereq.Warn, "the cluster's ports: 10025,", "=10025,"}},
		{"reserved in part", "1024 65535", "8080,10000-10999", Result{prereq.Warn, "the cluster's ports: 2480,2481", "=8080,10000-10999,2480,2481,14190 "}},
		{"reserved", "1024 65535", "2480-2481,10000-10999,14190", Result{prereq.OK, "cannot occupy", ""}},
		{"unknown", "", "", Result{prereq.Skip, "", ""}},
		{"nonsense", "a b", "", Result{prereq.Warn, `"a b"`, ""}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := fake(t)
			s.EndpointPort = 2481
			if tt.bounds != "" {
				write(t, filepath.Join(s.Sys, sourceRangeFile), tt.bounds)
				write(t, filepath.Join(s.Sys, reservedFile), tt.reserved)
			}
			checkOne(t, s, prereq.NameSourcePorts, tt.want)
		})
	}
	// A node has no API, so the port does not matter.
	s := fake(t)
	s.Role = Node
	write(t, filepath.Join(s.Sys, sourceRangeFile), "1024 9999")
	checkOne(t, s, prereq.NameSourcePorts, Result{prereq.OK, "", ""})
}

func TestSELinux(t *testing.T) {
	const module = "../../../var/lib/selinux/targeted/active/modules/200/iwx/cil"
	tests := []struct {
		files          map[string]string
		want           prereq.Status
		detail, remedy string
	}{
		{nil, prereq.OK, "is not enforcing", ""},
		{map[string]string{"enforce": "0"}, prereq.OK, "is not enforcing", ""},
		{map[string]string{"enforce": "1\n"}, prereq.Warn, "without the iwx policy module", "semodule -X 200 -i "},
		{map[string]string{"enforce": "1", module: ""}, prereq.OK, "allows", ""},
		{map[string]string{"enforce": "1", module: "", "booleans/httpd_can_sendmail": "1 1"}, prereq.OK, "allows", ""},
		{map[string]string{"enforce": "1", module: "", "booleans/httpd_can_sendmail": "0 1"}, prereq.Warn, "httpd_can_sendmail off", "setsebool -P httpd_can_sendmail=1"},
		{map[string]string{"enforce": "1", module: "", "booleans/httpd_can_sendmail": "0 0", "booleans/httpd_can_network_connect": "0 0"},
			prereq.Warn, "httpd_can_sendmail and httpd_can_network_connect", "setsebool -P httpd_can_sendmail=1 httpd_can_network_connect=1"},
	}
	for _, tt := range tests {
		s := fake(t)
		for name, text := range tt.files {
			write(t, filepath.Join(s.Sys, "sys/fs/selinux", name), text)
		}
		checkOne(t, s, prereq.NameSELinux, Result{tt.want, tt.detail, tt.remedy})
	}

	// Sites can be on another share.
	s := fake(t)
	s.Role, s.Storage = Manager, conf.Storage{Enabled: true, Shares: []conf.Share{{Path: "/data"}}}
	write(t, filepath.Join(s.Sys, "sys/fs/selinux/enforce"), "1")
	write(t, filepath.Join(s.Sys, "sys/fs/selinux", module), "")
	s.Command = answers(map[string]string{"matchpathcon -n /data": "system_u:object_r:default_t:s0\n"})
	checkOne(t, s, prereq.NameSELinux, Result{prereq.Warn, "web servers access to /data", "semanage fcontext -a -e /srv/iwx /data && restorecon -R /data"})
}

func TestPackages(t *testing.T) {
	rocky := host.OS{ID: "rocky", Version: "9.4", Like: []string{"rhel", "fedora"}}
	tests := []struct {
		name   string
		role   Role
		os     host.OS
		files  []string
		check  string
		want   prereq.Status
		remedy string
	}{
		{"client missing", Node, host.OS{ID: "ubuntu", Like: []string{"debian"}}, nil, prereq.NameNFSClient, prereq.Fail, "apt-get -y install nfs-common"},
		{"client there", Node, host.OS{}, []string{"usr/sbin/mount.nfs"}, prereq.NameNFSClient, prereq.OK, ""},
		{"server missing", Manager, rocky, nil, prereq.NameNFSServer, prereq.Fail, "dnf -y install nfs-utils"},
		{"server missing somewhere", Manager, host.OS{ID: "arch"}, nil, prereq.NameNFSServer, prereq.Fail, "apt-get -y install nfs-kernel-server"},
		{"server there", Manager, rocky, []string{"sbin/rpc.nfsd"}, prereq.NameNFSServer, prereq.OK, ""},
		{"client without its module", Node, rocky, []string{"sbin/mount.nfs", "lib/modules/6.1.0/modules.dep"}, prereq.NameNFSClient, prereq.Fail, "CONFIG_NFS_V4_2"},
		{"client with its module", Node, rocky, []string{"sbin/mount.nfs", "lib/modules/6.1.0/kernel/fs/nfs/nfsv4.ko.xz"}, prereq.NameNFSClient, prereq.OK, ""},
		{"no ip_vs", Manager, rocky, nil, prereq.NameIPVS, prereq.Warn, "CONFIG_IP_VS"},
		{"ip_vs loadable", Manager, rocky, []string{"lib/modules/6.1.0/kernel/net/netfilter/ipvs/ip_vs.ko.xz"}, prereq.NameIPVS, prereq.Warn, "dnf -y install ipvsadm"},
		{"ip_vs loaded", Manager, rocky, []string{"proc/net/ip_vs", "sbin/ipvsadm"}, prereq.NameIPVS, prereq.OK, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s := fake(t)
			s.Role, s.Facts.OS, s.Storage = tt.role, tt.os, conf.Default().Storage
			for _, f := range tt.files {
				write(t, filepath.Join(s.Sys, f), "")
			}
			checkOne(t, s, tt.check, Result{tt.want, "", tt.remedy})
		})
	}
	s := fake(t)
	write(t, filepath.Join(s.Sys, "lib/modules/6.1.0/modules.builtin"), "kernel/net/netfilter/ipvs/ip_vs.ko\n")
	checkOne(t, s, prereq.NameIPVS, Result{prereq.Warn, "ipvsadm is not installed", "apt-get"})
}

// TestShareOfItsOwn: if a share is only part of a file system, the export exposes the rest.
func TestShareOfItsOwn(t *testing.T) {
	for line, own := range map[string]bool{
		"40 29 8:17 / /srv/iwx rw,relatime shared:1 - ext4 /dev/sdb1 rw\n":      true,
		"40 29 8:1 /iwx /srv/iwx rw,relatime shared:1 - ext4 /dev/sda1 rw\n":    false, // a bind mount
		"40 29 0:40 /@srv /srv/iwx rw,relatime shared:1 - btrfs /dev/sda1 rw\n": false, // a subvolume
		"40 29 8:17 / /srv rw,relatime shared:1 - ext4 /dev/sdb1 rw\n":          false,
		"": false,
	} {
		s := fake(t)
		s.Role, s.Storage = Manager, conf.Default().Storage
		write(t, filepath.Join(s.Sys, "proc/self/mountinfo"), "29 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw\n"+line)
		want := Result{prereq.Warn, "/srv/iwx is part of a larger file system: a compromised node", "mount a separate file system there"}
		if own {
			want = Result{prereq.OK, "/srv/iwx can be exported", ""}
		}
		checkOne(t, s, prereq.NameStorage, want)
	}
}
