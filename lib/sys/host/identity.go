package host

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
)

// ReadMachineID returns the machine-id of the server below root: 32 lower-case
// hexadecimal digits, machine-id(5). "uninitialized", which golden images
// carry, is an error: two servers would be taken for one.
func ReadMachineID(root string) (string, error) {
	p := At(root)
	data, err := os.ReadFile(p.MachineID)
	if err != nil {
		return "", fault.Hint(err, "%s", machineIDHint(p))
	}
	id := strings.TrimSpace(string(data))
	raw, err := hex.DecodeString(id)
	if err != nil || len(raw) != 16 || id != strings.ToLower(id) || strings.Trim(id, "0") == "" {
		err := fault.New(fault.Failed, "%s: %.40q is not a machine-id (32 hexadecimal digits)", p.MachineID, id)
		return "", fault.Hint(err, "%s", machineIDHint(p))
	}
	return id, nil
}

// EnsureMachineID returns the machine-id of the server below root. Below a root
// directory of its own it creates a missing one (random, 0444). That of the server
// itself is for systemd-machine-id-setup(1) to create. Repeating it is safe.
func EnsureMachineID(root string) (string, error) {
	p := At(root)
	id, err := ReadMachineID(root)
	if !p.Sandboxed() || !errors.Is(err, fs.ErrNotExist) {
		return id, err
	}
	raw := make([]byte, 16)
	rand.Read(raw) // never fails, crypto/rand
	id = hex.EncodeToString(raw)
	return id, writeIdentity(p.MachineID, id, 0o444)
}

// SetHostname writes the host name of a root directory of its own. For the name of the
// server itself, which hostnamectl(1) sets, it returns an error. Repeating it is safe.
func SetHostname(root, name string) error {
	p := At(root)
	if !p.Sandboxed() {
		return fault.New(fault.Usage, "host name %q can only be set under an alternate root directory", name)
	}
	if !IsName(name) {
		return fault.New(fault.Usage, "%.80q is not a host name", name)
	}
	return writeIdentity(p.Hostname, name, 0o644)
}

func writeIdentity(path, line string, mode fs.FileMode) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return atomicfile.Write(path, []byte(line+"\n"), mode)
}

func machineIDHint(p Paths) string {
	if p.Sandboxed() {
		return "run iwx-cluster-setup with this root directory first"
	}
	return "systemd-machine-id-setup"
}

// IsName reports whether name is a host name: labels of letters, digits and hyphens with
// dots between, RFC 1123 §2.1.
func IsName(name string) bool {
	strange := func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-'
	}
	for label := range strings.SplitSeq(name, ".") {
		if label == "" || len(label) > 63 || strings.Trim(label, "-") != label || strings.ContainsFunc(label, strange) {
			return false
		}
	}
	return len(name) <= 253
}

// Closest returns name or its closest parent domain for which has returns true, or "" if there is none.
func Closest(name string, has func(domain string) bool) string {
	for name != "" && !has(name) {
		_, name, _ = strings.Cut(name, ".")
	}
	return name
}
