package storage

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// The default options of a mount, nfs(5) and mount.ceph(8). With hard, writes wait for a server that is down (with soft,
// data can be lost silently). With lookupcache=positive, a file that another server has just created is found. With
// recover_session=clean, a client that Ceph has evicted connects again by itself.
const (
	Options     = "nfsvers=4.2,hard,nosuid,nodev,lookupcache=positive"
	cephOptions = "nosuid,nodev,recover_session=clean,mount_timeout=15"
)

// delegated marks the unit of a mount whose server may grant delegations. mount(8) ignores options that begin with x-.
const delegated = "x-iwx.delegations"

// Mount is a desired mount. Its JSON is the spec of a KindMount item.
type Mount struct {
	Path   string `json:"-"`
	Source string `json:"source"` // "192.0.2.10:/srv/iwx"; for CephFS, with all monitors

	Options     string  `json:"options,omitempty"` // the administrator's, which replace the defaults of the same name
	Delegations bool    `json:"delegations,omitempty"`
	Ceph        CephKey `json:"ceph,omitzero"` // the zero value means NFS

	// ManagerKey is the digest of Ceph.Secret if that is the manager's. The standby's profile has only the digest.
	ManagerKey string `json:"manager_key,omitempty"`
}

func keyDigest(secret string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(secret))) }

func (m Mount) squashesRoot() bool { return m.isCeph() && m.ManagerKey == "" }

// Mounts returns the mounts of the shares from storage.Server. privileged chooses the key for CephFS.
func Mounts(storage conf.Storage, privileged bool) (list []Mount, err error) {
	m := Mount{Options: storage.Options, Delegations: storage.Delegations}
	if storage.IsCeph() {
		if m.Ceph, err = ReadCephKey(map[bool]string{true: storage.CephKey, false: storage.CephNodeKey}[privileged]); err != nil {
			return nil, err
		}
		if privileged {
			m.ManagerKey = keyDigest(m.Ceph.Secret)
		}
	}
	for _, share := range storage.Shares {
		m.Path, m.Source = share.Path, Source(storage.Server, share.Source())
		list = append(list, m)
	}
	return list, nil
}

// CephKey is a client of Ceph.
type CephKey struct {
	Name   string `json:"name"` // without "client."
	Secret string `json:"secret"`
}

var keyring = input.Pattern(`(?m)\A[^\[]*\[client\.([\w.-]+)\]\s*$[^\[]*?^\s*key\s*=\s*"?([A-Za-z0-9+/]{20,200}={0,2})"?\s*$[^\[]*\z`)

// ReadCephKey reads a keyring with one client, as ceph fs authorize prints it.
func ReadCephKey(path string) (CephKey, error) {
	const hint = "see CEPHFS in iwx-storage(7)"
	info, err := os.Stat(path)
	if err != nil {
		return CephKey{}, fault.Hint(err, hint)
	}
	if info.Mode().Perm()&0o007 != 0 {
		return CephKey{}, fault.Hint(fmt.Errorf("every user can read the Ceph key in %s", path), "chmod 600 %s", path)
	}
	var found []string
	if info.Mode().IsRegular() && info.Size() < 64<<10 {
		text, err := os.ReadFile(path)
		if err != nil {
			return CephKey{}, err
		}
		found = keyring().FindStringSubmatch(string(input.Text(text)))
	}
	if found == nil {
		return CephKey{}, fault.Hint(fmt.Errorf("%s is not a Ceph keyring with exactly one client", path), hint)
	}
	return CephKey{Name: found[1], Secret: found[2]}, nil
}

func (m Mount) isCeph() bool { return m.Ceph.Name != "" }

// kind returns the type of the file system for mount(8).
func (m Mount) kind() string { return map[bool]string{true: "ceph", false: "nfs"}[m.isCeph()] }

// options returns the options for mount(8): the defaults, the administrator's and those of extra. Of several with the
// same name, the last counts. keyFile has the secret of CephFS.
func (m Mount) options(keyFile string, extra ...string) string {
	list := strings.Split(Options, ",")
	if m.isCeph() {
		list = append(strings.Split(cephOptions, ","), "name="+m.Ceph.Name, "secretfile="+keyFile)
	}
	if m.Delegations {
		list = append(list, delegated)
	}
	name := func(option string) string {
		name, _, _ := strings.Cut(option, "=")
		return cmp.Or(map[string]string{"vers": "nfsvers", "soft": "hard"}[name], name)
	}
	for _, option := range slices.Concat(strings.FieldsFunc(m.Options, func(r rune) bool { return r == ',' }), extra) {
		list = append(slices.DeleteFunc(list, func(other string) bool { return name(other) == name(option) }), option)
	}
	return strings.Join(list, ",")
}

func isNFS(m host.Mount) bool { return m.Type == "nfs4" || m.Type == "nfs" }

// IsShare reports whether a mount has a type that iwx uses for shares.
func IsShare(m host.Mount) bool { return isNFS(m) || m.Type == "ceph" }

// is reports whether the kernel's mount is of this source. mount.ceph(8) rewrites all of it except the path.
func (m Mount) is(found host.Mount) bool {
	if !m.isCeph() {
		return isNFS(found) && found.Source == m.Source
	}
	_, want, _ := strings.Cut(m.Source, "/")
	_, path, _ := strings.Cut(found.Source, "/")
	return found.Type == "ceph" && path == want
}

// unitOptions returns the options in the unit of the share that contains dir.
func unitOptions(dir string) (share string, options []string) {
	for ; len(dir) > 1; dir = filepath.Dir(dir) {
		if text, _ := atomicfile.ReadText(filepath.Join(UnitDir, UnitName(dir, "mount"))); strings.HasPrefix(text, unitHead) {
			_, text, _ = strings.Cut(text, "\nOptions=")
			text, _, _ = strings.Cut(text, "\n")
			return dir, strings.Split(text, ",")
		}
	}
	return "", nil
}

// Delegated reports whether this server mounts a directory from an NFS server that may grant delegations.
func Delegated(dir string) bool {
	_, options := unitOptions(dir)
	return slices.Contains(options, delegated)
}

// HasFormerKey reports whether the CephFS with a directory was mounted with another client than this server has now.
func HasFormerKey(dir string) bool {
	share, options := unitOptions(dir)
	i := slices.IndexFunc(options, func(option string) bool { return strings.HasPrefix(option, "name=") })
	mounts, _ := host.ReadMounts(host.Mountinfo)
	here := mounts.At(share)
	return i >= 0 && len(here) > 0 && here[0].Type == "ceph" && !slices.Contains(strings.Split(here[0].Shared, ","), options[i])
}
