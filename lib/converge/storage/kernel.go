package storage

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
)

// Kernel is a server's CephFS client. Its value is the root directory, which is empty except in tests.
type Kernel string

// has reports whether the kernel is of at least the given version, or has a backport of the function that came with it.
// A backport only shows once a mount has loaded the module.
func (k Kernel) has(function string, version ...int) bool {
	release, _ := atomicfile.ReadText(filepath.Join("/", string(k), "proc/sys/kernel/osrelease"))
	var major, minor int
	if _, err := fmt.Sscanf(release, "%d.%d", &major, &minor); err == nil && slices.Compare([]int{major, minor}, version) >= 0 {
		return true
	}
	symbols, _ := os.ReadFile(filepath.Join("/", string(k), "proc/kallsyms"))
	return bytes.Contains(symbols, []byte(" "+function))
}

// CheckRootSquash fails if the kernel lacks Ceph's client_mds_auth_caps feature, which the nodes' key requires.
func (k Kernel) CheckRootSquash() error {
	if k.has("ceph_mds_check_access", 6, 10) {
		return nil
	}
	return errors.New("the kernel can lose writes to CephFS under root_squash (MDS_CLIENTS_BROKEN_ROOTSQUASH), so nodes need Linux 6.10 or later")
}

// admit is like CheckRootSquash, but accepts a server that already uses CephFS, so that its settings can still be changed.
func (k Kernel) admit() error {
	units, _ := filepath.Glob(filepath.Join(string(k), UnitDir, "*.mount"))
	for _, unit := range units {
		if text, _ := atomicfile.ReadText(unit); strings.HasPrefix(text, unitHead) && strings.Contains(text, "\nType=ceph\n") {
			return nil
		}
	}
	return k.CheckRootSquash()
}

// checkKey fails if the kernel does not support a key's type, which is in its first two bytes.
func (k Kernel) checkKey(key CephKey) error {
	raw, _ := base64.StdEncoding.DecodeString(key.Secret)
	if aes256k := []byte{2, 0}; !bytes.HasPrefix(raw, aes256k) || k.has("ceph_crypto_key_prepare", 7, 0) {
		return nil
	}
	return fault.Hint(fmt.Errorf("client.%s has an aes256k key, which needs Linux 7.0 or later", key.Name),
		"upgrade the kernel, or use a key of type aes; see CEPHFS in iwx-storage(7)")
}
