package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/converge"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// Files of the NFS server.
const (
	ExportsFile = "/etc/exports.d/iwx.exports" // written by iwx, exports(5)
	TableFile   = "/var/lib/nfs/etab"          // the present exports, exportfs(8)
	LeasesFile  = "/proc/sys/fs/leases-enable" // nfsd grants delegations only with leases, which the package turns off
	ServerUnit  = "nfs-server.service"
)

// exportLimit is the limit for exportfs(8), which may resolve names in lines of other exports.
const exportLimit = 20 * time.Second

// Systemctl runs systemctl(1) with a verb for units, and returns when systemd has done the work, as systemd.Do does.
type Systemctl func(ctx context.Context, verb string, units ...string) error

// Exporter is the applier of KindExport: one line of ExportsFile for each path.
type Exporter struct {
	File      string // ExportsFile but in tests
	Table     string // TableFile but in tests
	Leases    string // LeasesFile but in tests
	Command   command.Func
	Systemctl Systemctl
	IsEnabled func() bool // reports whether ServerUnit starts at boot
}

// Check implements converge.Applier. If an administrator has stopped the NFS server, which
// empties its table, it stays stopped: the health of every mount shows that.
func (e *Exporter) Check(ctx context.Context, item converge.Item) (change string, err error) {
	spec, err := e.spec(item)
	if err != nil {
		return "", err
	}
	text, err := atomicfile.ReadText(e.File)
	if err != nil {
		return "", err
	}
	wanted := parseExports(text)
	wanted.set(item.Name, spec)
	if wanted.text() != text || atomicfile.IsMissing(item.Name) {
		return describe(item.Name, spec.Clients), nil
	}
	if leases, _ := atomicfile.ReadText(e.Leases); spec.Delegations && strings.TrimSpace(leases) != "1" {
		return "let the NFS server grant delegations", nil
	}
	table, err := atomicfile.ReadText(e.Table)
	if err != nil {
		return "", err
	}
	switch {
	case !ParseTable(table).matches(ctx, item.Name, spec):
		change = describe(item.Name, spec.Clients)
	case len(spec.Clients) > 0 && !e.IsEnabled():
		change = "start the NFS server at boot"
	default:
		return "", nil
	}
	if e.Systemctl(ctx, "is-active", ServerUnit) != nil {
		return "", ctx.Err()
	}
	return change, nil
}

// spec returns the spec of the item, and checks the directory.
func (e *Exporter) spec(item converge.Item) (spec exportSpec, err error) {
	if err := item.Decode(&spec); err != nil {
		return spec, err
	}
	slices.SortFunc(spec.Clients, netip.Addr.Compare)
	return spec, CheckShare("/", item.Name)
}

// CheckShare fails unless the share at path is a directory on the server that exports it. sys is the root
// directory. The default share may be missing: Apply creates it.
func CheckShare(sys, path string) error {
	info, err := os.Lstat(filepath.Join(sys, path))
	switch {
	case errors.Is(err, fs.ErrNotExist) && path == DefaultShare:
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return fault.Hint(fault.New(fault.Failed, "the share %s does not exist", path), "create it: mkdir -p %s", path)
	case err != nil:
		return err
	case !info.IsDir():
		return fault.New(fault.Failed, "the share %s is not a directory", path)
	}
	return nil
}

// Apply implements converge.Applier. It exports the directory, and creates it if it is missing. If it has
// clients, Apply also starts the NFS server, now and at boot.
func (e *Exporter) Apply(ctx context.Context, item converge.Item) error {
	spec, err := e.spec(item)
	if err != nil {
		return err
	}
	err = e.change(ctx, func(x *exports) error {
		x.set(item.Name, spec)
		if !atomicfile.IsMissing(item.Name) {
			return nil
		}
		// Record first that iwx makes the directory, so that Remove deletes it even after a crash. Only the
		// default one may be missing.
		if !slices.Contains(x.made, item.Name) {
			x.made = append(x.made, item.Name)
			if err := e.write(*x); err != nil {
				return err
			}
		}
		if err := atomicfile.MkdirAll(item.Name, 0o755); err != nil {
			return err
		}
		return atomicfile.Permit(item.Name, 0o111) // the users of sites have to get through
	})
	if err != nil || len(spec.Clients) == 0 {
		return err
	}
	if !e.IsEnabled() {
		if err := e.Systemctl(ctx, "enable", ServerUnit); err != nil {
			return err
		}
	}
	if e.Systemctl(ctx, "is-active", ServerUnit) == nil {
		return nil
	}
	return e.Systemctl(ctx, "start", ServerUnit)
}

// EndGrace has a running NFS server stop waiting for the clients that it had before its last start, which can take 90 s.
// Until then it lets nobody open a file. Those of a former manager never return to reclaim anything.
func EndGrace() { _ = os.WriteFile("/proc/fs/nfsd/v4_end_grace", []byte("Y\n"), 0) }

// Remove implements converge.Applier. It keeps the content of the directory.
func (e *Exporter) Remove(ctx context.Context, item converge.Item) error {
	return e.change(ctx, func(x *exports) error {
		delete(x.lines, item.Name)
		i := slices.Index(x.made, item.Name)
		if i < 0 {
			return nil
		}
		x.made = slices.Delete(x.made, i, i+1)
		if err := unix.Rmdir(item.Name); err != unix.ENOENT && err != unix.ENOTEMPTY && err != unix.EBUSY {
			return os.NewSyscallError("rmdir "+item.Name, err)
		}
		return nil // It is gone, or something is in it or on it.
	})
}

// change edits the file of exports, and has the NFS server read it.
func (e *Exporter) change(ctx context.Context, edit func(*exports) error) error {
	text, err := atomicfile.ReadText(e.File)
	if err != nil {
		return err
	}
	x := parseExports(text)
	before := x.delegations
	if err := edit(&x); err != nil {
		return err
	}
	if x.delegations = x.delegations && len(x.lines) > 0; before || x.delegations { // Otherwise the setting is the administrator's.
		if err := os.WriteFile(e.Leases, map[bool][]byte{true: []byte("1"), false: []byte("0")}[x.delegations], 0o644); err != nil {
			return err
		}
	}
	if err := e.write(x); err != nil {
		return err
	}
	ctx, cancel := fault.WithTimeout(ctx, exportLimit, "exportfs -ra")
	defer cancel()
	if _, err := e.Command(ctx, "exportfs", "-ra"); err != nil {
		if late := fault.ExplainTimeout(ctx, err); late != err {
			return late
		}
		return fmt.Errorf("exportfs -ra: %w", fault.WithStderr(err))
	}
	return nil
}

// write replaces the file, or removes it if there are no exports.
func (e *Exporter) write(x exports) error {
	if x.text() == "" {
		return atomicfile.Remove(e.File)
	}
	if err := os.MkdirAll(filepath.Dir(e.File), 0o755); err != nil {
		return err
	}
	return atomicfile.Write(e.File, []byte(x.text()), 0o644)
}

// exportsHead marks the file as ours.
const exportsHead = `# Written by iwx-queued for the nodes of the cluster, see iwx(7) and exports(5).
# It is regenerated whenever a node joins or leaves; edit iwx.toml(5) instead.
`

// madePrefix marks a directory that was made for a share, and is removed with the share.
const madePrefix = "# made: "

// delegationsNote says that iwx has turned leases on.
const delegationsNote = "# with delegations"

// exportOptions are the options of all exports, exports(5). root_squash keeps the root of a
// node from writing as the manager's root.
const exportOptions = "rw,sync,no_subtree_check,root_squash,fsid="

// exports is the content of ExportsFile.
type exports struct {
	lines map[string]string // by path; never one without clients
	made  []string

	delegations bool
}

// parseExports parses a file that exports.text has made, and ignores all other lines.
func parseExports(text string) exports {
	e := exports{lines: map[string]string{}}
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if dir, ok := strings.CutPrefix(line, madePrefix); ok {
			e.made = append(e.made, dir)
		} else if line == delegationsNote {
			e.delegations = true
		} else if path, _, _ := strings.Cut(line, " "); strings.HasPrefix(path, "/") {
			e.lines[path] = line
		}
	}
	return e
}

// text returns the content of the file, "" for no exports.
func (e exports) text() string {
	if len(e.lines) == 0 && len(e.made) == 0 {
		return ""
	}
	var b strings.Builder
	b.WriteString(exportsHead)
	if e.delegations {
		b.WriteString(delegationsNote + "\n")
	}
	for _, dir := range slices.Sorted(slices.Values(e.made)) {
		b.WriteString(madePrefix + dir + "\n")
	}
	for _, line := range slices.Sorted(maps.Values(e.lines)) {
		b.WriteString(line + "\n")
	}
	return b.String()
}

// set sets the line of a path. Without clients there is no line, since it would export the
// path to the whole world.
func (e *exports) set(path string, spec exportSpec) {
	delete(e.lines, path)
	e.delegations = spec.Delegations && len(spec.Clients) > 0
	if len(spec.Clients) > 0 {
		e.lines[path] = path + " -" + exportOptions + spec.FSID + " " + joined(spec.Clients)
	}
}

// Exported reports whether this server exports a directory to any node.
func Exported(dir string) bool {
	text, _ := atomicfile.ReadText(ExportsFile)
	shares := slices.Collect(maps.Keys(parseExports(text).lines))
	return slices.ContainsFunc(shares, func(share string) bool { return host.Within(dir, share) })
}

// describe returns the change for an export, in the imperative.
func describe(path string, clients []netip.Addr) string {
	if len(clients) == 0 {
		return "export " + path + " to no clients, because there are no nodes"
	}
	return "export " + path + " to " + joined(clients)
}

// joined returns the addresses with spaces between them.
func joined(list []netip.Addr) string { return strings.Trim(fmt.Sprint(list), "[]") }
