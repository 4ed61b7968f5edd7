package preflight

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster/prereq"
	"iwx/lib/lb"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/sockets"
)

// balanced returns a cluster with http on a virtual IP.
func balanced(t *testing.T, engine string) Balance {
	t.Helper()
	vip := netip.MustParseAddr("192.0.2.80")
	b := Balance{Host: fake(t), IPVS: func(context.Context) error { return nil }, Setup: lb.Setup{
		Engine: engine, VIPs: []lb.VIP{{Addr: vip}},
		Policies: []lb.Policy{{Service: "http", VIP: vip, Port: 80, Scheduler: "wlc"}},
	}}
	b.Facts.Addresses = append(b.Facts.Addresses, host.Address{Prefix: netip.MustParsePrefix("192.0.2.80/32"), Interface: "eth0"})
	return b
}

// find runs the probe with this name.
func (b Balance) find(t *testing.T, name string) Result {
	t.Helper()
	i := slices.IndexFunc(b.Probes(), func(p Probe) bool { return p.Name == name })
	if i < 0 {
		t.Fatalf("no probe is called %s", name)
	}
	return b.Probes()[i].Run(t.Context())
}

func TestBalance(t *testing.T) {
	const modules = "lib/modules/6.1.0/kernel/net/netfilter/ipvs/"
	absent := func(b *Balance) {
		b.IPVS = func(context.Context) error {
			return fault.Hint(errors.New("this kernel does not support ipvs"), "modprobe ip_vs")
		}
	}
	nat := func(b *Balance) { b.Setup.Policies[0].Forwarding = lb.NAT }
	tests := []struct {
		name, engine string
		files        map[string]string
		change       func(*Balance)
		check        string
		want         Result
	}{
		{"in the kernel", "ipvs", nil, nil, NameEngine, Result{prereq.OK, "the kernel supports ipvs", ""}},
		{"not in the kernel", "ipvs", nil, absent, NameEngine, Result{prereq.Fail, "this kernel does not support ipvs", "modprobe ip_vs"}},
		{"none", "", nil, nil, NameEngine, Result{prereq.Fail, "no engine selected", "iwx-lb engine NAME"}},
		{"external", "ipvs", nil, func(b *Balance) { absent(b); b.Setup.External = true }, NameEngine, Result{prereq.OK, "external", ""}},
		{"haproxy", "haproxy", map[string]string{"usr/sbin/haproxy": ""}, absent, NameEngine, Result{prereq.OK, "haproxy is installed", ""}},
		{"an old haproxy", "haproxy", map[string]string{"usr/sbin/haproxy": ""}, func(b *Balance) {
			b.Command = answers(map[string]string{"haproxy -v": "HA-Proxy version 1.8.27-493ce0b 2020/11/06\nCopyright\n"})
		}, NameEngine, Result{prereq.Fail, "HA-Proxy version 1.8.27-493ce0b 2020/11/06 is installed, but 2.4 or newer is required", "iwx-lb engine ipvs"}},
		{"no haproxy", "haproxy", nil, nil, NameEngine, Result{prereq.Fail, "haproxy is not installed", "apt-get -y install haproxy"}},
		{"schedulers", "ipvs", map[string]string{modules + "ip_vs_wlc.ko": ""}, nil, NameSchedulers, Result{prereq.OK, "all schedulers", ""}},
		{"no scheduler", "ipvs", map[string]string{modules + "ip_vs_rr.ko": ""}, nil, NameSchedulers, Result{prereq.Fail, "no module ip_vs_wlc", "--scheduler"}},
		{"held", "ipvs", nil, nil, NameVIPs, Result{prereq.OK, "1 virtual IP", ""}},
		{"not held", "ipvs", nil, func(b *Balance) { b.Facts.Addresses = nil }, NameVIPs, Result{prereq.Fail, "does not hold 192.0.2.80", "iwx-cluster-setup status"}},
		{"no VIP", "ipvs", nil, func(b *Balance) { b.Setup.VIPs = nil }, NameVIPs, Result{prereq.Warn, "no virtual IP", "iwx-lb vip add"}},
		{"nat", "ipvs", map[string]string{"proc/sys/net/ipv4/ip_forward": "0\n"}, nat, NameForwarding, Result{prereq.Fail, "is disabled", "sets net.ipv4.ip_forward=1"}},
		{"nat passed on", "ipvs", map[string]string{"proc/sys/net/ipv4/ip_forward": "1\n"}, nat, NameForwarding, Result{prereq.OK, "", ""}},
		{"dr", "ipvs", map[string]string{"proc/sys/net/ipv4/ip_forward": "0\n"}, nil, NameForwarding, Result{prereq.OK, "", ""}},
		{"in a container", "ipvs", nil, func(b *Balance) { b.Facts.Container = "lxc" }, prereq.NameContainer, Result{prereq.Warn, "lxc", "physical or virtual machine"}},
		{"a proxy in a container", "haproxy", nil, func(b *Balance) { b.Facts.Container = "lxc" }, prereq.NameContainer, Result{prereq.OK, "", ""}},
		{"selinux", "haproxy", map[string]string{"sys/fs/selinux/enforce": "1"}, nil, prereq.NameSELinux, Result{prereq.Fail, "cannot reach any server", "semodule"}},
		{"selinux with the module", "haproxy", map[string]string{"sys/fs/selinux/enforce": "1", "var/lib/selinux/targeted/active/modules/200/iwx/cil": ""}, nil, prereq.NameSELinux, Result{prereq.OK, "", ""}},
		{"selinux and the kernel", "ipvs", map[string]string{"sys/fs/selinux/enforce": "1"}, nil, prereq.NameSELinux, Result{prereq.Skip, "", ""}},
		{"firewall", "ipvs", nil, func(b *Balance) { b.Command = drops }, prereq.NameFirewall, Result{prereq.Warn, "iptables is active and must accept 80/tcp", "iptables -S INPUT"}},
		{"listeners of the kernel", "ipvs", nil, nil, NameListeners, Result{prereq.Skip, "", ""}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			b := balanced(t, tt.engine)
			for name, text := range tt.files {
				write(t, filepath.Join(b.Sys, name), text)
			}
			if tt.change != nil {
				tt.change(&b)
			}
			got := b.find(t, tt.check)
			if got.Status != tt.want.Status || !strings.Contains(got.Detail, tt.want.Detail) || !strings.Contains(got.Remedy, tt.want.Remedy) || got.Status == prereq.OK && got.Remedy != "" {
				t.Errorf("%+v, want %+v", got, tt.want)
			}
		})
	}
}

// drops simulates a firewall that accepts only ssh.
func drops(_ context.Context, name string, args ...string) ([]byte, error) {
	if name == "iptables" {
		return []byte("-P INPUT DROP\n-A INPUT -p tcp --dport 22 -j ACCEPT\n"), nil
	}
	return nil, errors.New("not here")
}

// TestListeners: the check finds this process on a port that HAProxy needs, for each of the
// services that iwx balances.
func TestListeners(t *testing.T) {
	// The port is below the ephemeral range, or another test's connection could take it while it is closed.
	l, err := net.Listen("tcp", "0.0.0.0:29100")
	for port := 29101; err != nil && port < 29200; port++ {
		l, err = net.Listen("tcp", fmt.Sprint("0.0.0.0:", port))
	}
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	b := balanced(t, "haproxy")
	b.Sys = "/"
	b.Setup.Policies[0].Port = uint16(l.Addr().(*net.TCPAddr).Port)
	want := fmt.Sprintf("(pid %d) uses port %d of a virtual IP", os.Getpid(), b.Setup.Policies[0].Port)
	if got := b.find(t, NameListeners); got.Status != prereq.Fail || !strings.Contains(got.Detail, want) || !strings.Contains(got.Remedy, "iwx-lb engine haproxy") {
		t.Errorf("%+v", got)
	}
	l.Close()
	if got := b.find(t, NameListeners); got.Status != prereq.OK {
		t.Errorf("%+v", got)
	}
	sharing := net.ListenConfig{Control: sockets.FreeBind(unix.SO_REUSEPORT)}
	if l, err = sharing.Listen(t.Context(), "tcp", l.Addr().String()); err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if got := b.find(t, NameListeners); got.Status != prereq.OK {
		t.Errorf("beside a program that shares the port: %+v", got)
	}
}
