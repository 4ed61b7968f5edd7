package failover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"iwx/lib/converge"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/systemd"
)

// KindCorosync is the kind of the item that makes a server a member of the ring. Its spec is a Ring.
const KindCorosync = "corosync"

const (
	corosyncUnit = "corosync.service"
	heading      = "# Written by iwx for automatic failover; changes are overwritten. See iwx-failover(7).\n"
	original     = ".before-iwx"
)

// Corosync is the converge.Applier of KindCorosync. With a root directory, it only writes the files.
type Corosync struct{ Root string }

func (c Corosync) config() string { return filepath.Join("/", c.Root, "etc/corosync/corosync.conf") }
func (c Corosync) key() string    { return filepath.Join("/", c.Root, "etc/corosync/iwx.key") }

// render returns corosync.conf(5). Losing a member starts nothing before the delay is over, so the token's timeout
// can be short.
func (c Corosync) render(ring *Ring) string {
	var nodes strings.Builder
	for i, s := range ring.Servers {
		fmt.Fprintf(&nodes, "\tnode {\n\t\tnodeid: %d\n\t\tname: %s\n\t\tring0_addr: %s\n\t}\n", i+1, s.Name, s.Address)
	}
	return heading + `totem {
	version: 2
	cluster_name: iwx
	transport: knet
	token: 1500
	token_coefficient: 0
	crypto_cipher: aes256
	crypto_hash: sha256
	keyfile: ` + c.key() + `
}
quorum {
	provider: corosync_votequorum
}
logging {
	to_syslog: yes
	to_stderr: no
}
nodelist {
` + nodes.String() + "}\n"
}

// Usable fails if corosync is not installed, or has a configuration of the administrator's. Debian's package comes
// with one that has only this server, at a loopback address.
func (c Corosync) Usable() error {
	if _, err := exec.LookPath("corosync-quorumtool"); err != nil {
		return fault.Hint(fault.New(fault.Failed, "corosync is not installed"), "%s", host.FamilyOf(c.Root).InstallPackages("corosync"))
	}
	text, err := atomicfile.ReadText(c.config())
	if err != nil || text == "" || strings.HasPrefix(text, heading) {
		return err
	}
	var addresses []string
	for line := range strings.Lines(text) {
		if name, value, _ := strings.Cut(strings.TrimSpace(line), ":"); strings.HasSuffix(name, "addr") && !strings.HasPrefix(name, "#") {
			addresses = append(addresses, strings.TrimSpace(value))
		}
	}
	if len(addresses) == 1 && addresses[0] == "127.0.0.1" {
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "%s belongs to another cluster, and iwx will not overwrite it", c.config()),
		"if it is no longer used: systemctl stop corosync; mv %s %[1]s.old", c.config())
}

// differs returns the ring of an item, and whether the files have to be written.
func (c Corosync) differs(item converge.Item) (ring *Ring, differs bool, err error) {
	ring = &Ring{}
	if err := cmp.Or(item.Decode(ring), c.Usable()); err != nil {
		return nil, false, err
	}
	config, _ := atomicfile.ReadText(c.config())
	key, _ := atomicfile.ReadText(c.key())
	return ring, config != c.render(ring) || key != string(ring.Key), nil
}

// Check implements converge.Applier.
func (c Corosync) Check(ctx context.Context, item converge.Item) (change string, err error) {
	switch _, differs, err := c.differs(item); {
	case differs:
		return "configure corosync for automatic failover", nil
	case err != nil || c.Root != "":
		return "", err
	}
	if runs, err := systemd.IsActive(ctx, corosyncUnit); runs || err != nil {
		return "", err
	}
	return "start corosync", nil
}

// Apply implements converge.Applier. It does not enable the unit: the daemon applies the profile after each boot.
func (c Corosync) Apply(ctx context.Context, item converge.Item) error {
	ring, differs, err := c.differs(item)
	if err != nil {
		return err
	}
	if differs {
		if err := errors.Join(c.control(ctx, "stop"), atomicfile.MkdirAll(filepath.Dir(c.config()), 0o755)); err != nil {
			return err
		}
		if text, _ := atomicfile.ReadText(c.config()); text != "" && !strings.HasPrefix(text, heading) {
			if err := os.Rename(c.config(), c.config()+original); err != nil {
				return err
			}
		}
		if err := errors.Join(atomicfile.Write(c.key(), ring.Key, 0o400), atomicfile.Write(c.config(), []byte(c.render(ring)), 0o644)); err != nil {
			return err
		}
	}
	return c.control(ctx, "start")
}

// Remove implements converge.Applier.
func (c Corosync) Remove(ctx context.Context, _ converge.Item) error {
	text, err := atomicfile.ReadText(c.config())
	if err != nil {
		return err
	}
	if text != "" && !strings.HasPrefix(text, heading) {
		return atomicfile.Remove(c.key())
	}
	if err := c.control(ctx, "stop"); err != nil {
		return err
	}
	if err = os.Rename(c.config()+original, c.config()); errors.Is(err, fs.ErrNotExist) {
		err = atomicfile.Remove(c.config())
	}
	return cmp.Or(err, atomicfile.Remove(c.key()))
}

func (c Corosync) control(ctx context.Context, verb string) error {
	if c.Root != "" {
		return nil
	}
	return systemd.Do(ctx, verb, corosyncUnit)
}

// AskCorosync returns the view of this server's corosync.
func AskCorosync(ctx context.Context) Members {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	out, err := command.Messages(command.New(ctx, "corosync-quorumtool", "-s", "-i")) // its exit codes differ between versions
	m, valid := parseMembers(out)
	switch {
	case valid:
		return m
	case ctx.Err() != nil:
		return Members{Error: "it hangs"}
	}
	line, _, _ := strings.Cut(strings.TrimSpace(out), "\n")
	return Members{Error: cmp.Or(line, fmt.Sprint(err))}
}

// parseMembers reads the output of corosync-quorumtool -s. It is valid if this server is the standby in it, which it
// is not in the package's own configuration.
func parseMembers(text string) (m Members, valid bool) {
	head, table, _ := strings.Cut(text, "Membership information")
	for line := range strings.Lines(head) {
		if value, is := strings.CutPrefix(line, "Quorate:"); is {
			m.Quorum = strings.TrimSpace(value) == "Yes"
		}
	}
	for line := range strings.Lines(table) {
		word, _, _ := strings.Cut(strings.TrimSpace(line), " ")
		id, _ := strconv.Atoi(word)
		m.Manager, m.Witness = m.Manager || Role(id) == Manager, m.Witness || Role(id) == Witness
		valid = valid || Role(id) == Standby && strings.Contains(line, "(local)")
	}
	return m, valid
}
