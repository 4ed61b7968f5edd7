package storage

import (
	"os"
	"strings"
	"testing"

	"iwx/lib/sys/conf"
	"iwx/lib/sys/host"
)

// TestOptions: the administrator's options replace the defaults of the same name, and the default unit is the released one.
func TestOptions(t *testing.T) {
	for want, m := range map[string]Mount{
		"nfsvers=4.2,hard,nosuid,nodev,lookupcache=positive":                         {},
		"nosuid,nodev,lookupcache=positive,vers=4.1,hard,noresvport":                 {Options: "vers=4.1,hard,noresvport"},
		"nfsvers=4.2,hard,nosuid,nodev,lookupcache=positive,x-iwx.delegations":       {Delegations: true},
		"nosuid,nodev,recover_session=clean,mount_timeout=15,name=a,secretfile=/key": {Ceph: CephKey{"a", "secret"}},
	} {
		if got := m.options("/key"); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// TestCephSource: a mount is recognized in either of the forms that mount.ceph gives its source.
func TestCephSource(t *testing.T) {
	m := Mount{Source: Source("mon1,2001:db8::1", "/iwx"), Ceph: CephKey{Name: "a"}}
	if m.Source != "mon1,[2001:db8::1]:/iwx" {
		t.Errorf("the source is %s", m.Source)
	}
	for source, want := range map[string]bool{"192.0.2.5:6789:/iwx": true, "a@0e1f.cephfs=/iwx": true, "192.0.2.5:6789:/other": false} {
		if m.is(host.Mount{Type: "ceph", Source: source}) != want {
			t.Errorf("%s: want %v", source, want)
		}
	}
	if m.is(host.Mount{Type: "nfs4", Source: "mon1:/iwx"}) {
		t.Error("an NFS mount counts")
	}
}

// TestCephKeys: each server gets the key for its role, from a keyring that only has that one.
func TestCephKeys(t *testing.T) {
	const secret = "AQBkZXNjcmlwdGlvbiBvbmx5IGZvciB0ZXN0cw=="
	ring := func(name string) string {
		return "[client." + name + "]\r\n\tkey = " + secret + "\r\n\tcaps mds = \"allow rw\"\r\n"
	}
	storage := conf.Storage{Type: "ceph", Server: "mon", Shares: []conf.Share{{Path: "/srv/iwx"}},
		CephKey: write(t, "manager", ring("manager")), CephNodeKey: write(t, "node", "\ufeff# for iwx\n"+ring("node"))}
	for privileged, want := range map[bool]CephKey{true: {"manager", secret}, false: {"node", secret}} {
		if list, err := Mounts(storage, privileged); err != nil || list[0].Ceph != want || strings.Contains(mountUnit(list[0], "/key"), secret) {
			t.Errorf("got %+v, %v", list, err)
		}
	}
	for _, text := range []string{"", secret, ring("a") + ring("b"), "[client.a]\n"} {
		if key, err := ReadCephKey(write(t, "ring", text)); err == nil {
			t.Errorf("%q gives %v", text, key)
		}
	}
	if err := os.Chmod(storage.CephKey, 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := Mounts(storage, true); err == nil || !strings.Contains(err.Error(), "every user can read") {
		t.Errorf("a public key file: %v", err)
	}
}
