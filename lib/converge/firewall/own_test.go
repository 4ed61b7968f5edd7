package firewall

import (
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/converge"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
)

// TestOwnOnly: a port is closed if iwx has opened it, and left alone if the administrator has.
func TestOwnOnly(t *testing.T) {
	options := host.FamilyOf(t.TempDir()).MariaDBFile
	for _, c := range []struct {
		file, text    string
		nfs, database bool // whether they are closed
	}{
		{"etc/exports", "# /srv/homes host(rw)\n\n  # none\n", true, false},
		{"etc/exports.d/iwx.exports", "/srv/iwx -rw 10.0.0.2\n", true, false},
		{"etc/exports", "# mine\n/data 10.0.0.0/8(ro)\n", false, false},
		{"etc/exports.d/zfs.exports", "/tank *(rw)\n", false, false},
		{host.Mountinfo, "40 1 0:50 / /mnt rw - nfs nas:/data rw,vers=3\n", false, false},
		{host.Mountinfo, "40 1 0:50 / /srv/iwx rw - nfs4 10.0.0.1:/srv/iwx rw,vers=4.2\n", true, false},
		{options, "[mysqld]\nbind_address = *\nsync_binlog = 1\n", true, true},
		{options, "[mysqld]\nsync_binlog = 1\n", true, false},
	} {
		applier := Applier{Root: t.TempDir()}
		if err := atomicfile.WriteWithDir(filepath.Join(applier.Root, c.file), []byte(c.text), 0o644); err != nil {
			t.Fatal(err)
		}
		item, _ := converge.Make(Kind, "ports", Spec{OwnOnly: true, OwnDatabase: 3306})
		rules, err := applier.chains(t.Context(), item)
		if err != nil || strings.Contains(rules, "2049 } drop") != c.nfs || strings.Contains(rules, "dport 3306 drop") != c.database {
			t.Errorf("%+v: %v\n%s", c, err, rules)
		}
		item, _ = converge.Make(Kind, "ports", Spec{})
		rules, err = applier.chains(t.Context(), item)
		if err != nil || !strings.Contains(rules, "2049 } drop") {
			t.Errorf("the whole firewall leaves NFS open with %+v: %v\n%s", c, err, rules)
		}
	}
}
