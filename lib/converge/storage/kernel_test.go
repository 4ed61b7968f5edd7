package storage

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestKernel(t *testing.T) {
	node := Mount{Path: "/srv/iwx", Ceph: CephKey{"node", "AQAAAAAA"}}
	standby := Mount{Ceph: node.Ceph, ManagerKey: "digest"}
	for _, c := range []struct {
		release, symbols, unit string
		admitted, aes256k      bool
	}{
		{"6.1.0-40-amd64", "0 t ceph_open\t[ceph]\n", mountUnit(Mount{}, ""), false, false},
		{"6.1.0-41-amd64", "", mountUnit(node, ""), true, false},
		{"6.9.12", "", "", false, false},
		{"6.10.0", "", "", true, false},
		{"7.0.0", "", "", true, true},
		{"5.14.0-700.el9", "0 t ceph_mds_check_access\t[ceph]\n0 t ceph_crypto_key_prepare\t[libceph]\n", "", true, true},
	} {
		root := t.TempDir()
		for name, text := range map[string]string{"proc/sys/kernel/osrelease": c.release, "proc/kallsyms": c.symbols, UnitDir + "/a.mount": c.unit} {
			file := filepath.Join(root, name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(text), 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		s := Sharing{Kernel: Kernel(root), Command: func(context.Context, string, ...string) ([]byte, error) { return nil, nil }}
		if err := s.FromNewNode(t.Context(), node); (err == nil) != c.admitted {
			t.Errorf("a node with %s: %v", c.release, err)
		}
		if err := s.Kernel.checkKey(CephKey{"new", "AgAAAAAA"}); (err == nil) != c.aes256k {
			t.Errorf("aes256k with %s: %v", c.release, err)
		}
		if err := errors.Join(s.FromNewNode(t.Context(), standby), s.Kernel.checkKey(node.Ceph)); err != nil {
			t.Errorf("%s: %v", c.release, err)
		}
	}
}
