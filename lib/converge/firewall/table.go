// Package firewall manages iwx's own tables in nftables, nft(8), and reads the rules of ufw. It never changes another
// program's rules, and only adds one line to nftables.conf.
package firewall

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"strings"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
)

// Table is the name of a table for both IP versions.
type Table string

// The tables.
const (
	Internal Table = "iwx-firewall" // closes the internal ports
	Diverted Table = "iwx-haproxy"  // sends visitors to HAProxy
	Direct   Table = "iwx-direct"   // gets the packets for IPVS past ufw, firewalld and Docker
	Marked   Table = "iwx-ipvs"     // sends HTTP and HTTPS to their common pool in IPVS
	Banned   Table = "iwx-bans"     // blocks visitors
	Outgoing Table = "iwx-smtp"     // keeps sites from port 25 of outside hosts

	Localhost Table = "iwx-localhost" // leads 127.0.0.1:3306 to the database forwarder
	HostKeys  Table = "iwx-sftp"      // leads SSH to the sshd with the host keys that customers know
	Sendmail  Table = "iwx-mail"      // keeps sites from all SMTP ports
	Relay     Table = "iwx-relay"     // marks the replies to the relay

	// RelayTimeouts has connection tracking forget closed connections soon. It is apart, since a kernel may lack that feature.
	RelayTimeouts Table = "iwx-relay-timeouts"
)

// allTables returns the tables above. The administrator may have others with similar names.
func allTables() []Table {
	return []Table{Internal, Diverted, Direct, Marked, Banned, Outgoing, Localhost, HostKeys, Sendmail, Relay, RelayTimeouts}
}

// revision returns the comment by which a version of the rules can be recognized.
func revision(chains string) string { return fmt.Sprintf("%.8x", sha256.Sum256([]byte(chains))) }

// Has reports whether Put has been called with these chains, and the kernel still has them. It is false if the kernel
// cannot be asked, so that Put is tried and reports the error.
func (t Table) Has(chains string) bool {
	saved, wanted := t.savedRevision(), revision(chains)
	wasNeverPut := chains == "" && saved == ""
	if saved != wanted && !wasNeverPut {
		return false
	}
	has, err := t.hasRevision(wanted)
	return has && err == nil
}

func (t Table) hasRevision(wanted string) (bool, error) {
	if wanted == revision("") {
		exists, err := t.exists()
		return !exists, err
	}
	rules, err := t.rules("revision") // There are more if a saved ruleset has been loaded on top of the table.
	return len(rules) == 1 && strings.Contains(rules[0], wanted), err
}

// Put replaces the table's chains in one transaction, or deletes the table if there are none. It saves them for Repair and
// for reloads of nftables.conf. Repeating it changes nothing.
func (t Table) Put(ctx context.Context, chains string) error {
	if t.Has(chains) {
		return nil
	}
	return fault.Wrap(t.put(ctx, chains), "nftables table %s", t)
}

func (t Table) put(ctx context.Context, chains string) error {
	lock, err := lockSaved(ctx)
	if err != nil {
		return err
	}
	defer lock.Close()
	// Only what the kernel has accepted is saved, since an error would make the administrator's reload fail.
	if err := load(ctx, t.commands(chains)); err != nil {
		return err
	}
	return t.save(chains)
}

// commands returns those of nft that replace the table, or delete it if there are no chains.
func (t Table) commands(chains string) string {
	deletion := fmt.Sprintf("add table inet %s; delete table inet %[1]s\n", t)
	if chains == "" {
		return deletion
	}
	return deletion + fmt.Sprintf("table inet %s {\n%schain revision { return comment %q; }\n}\n", t, chains, revision(chains))
}

// load runs commands of nft in one transaction.
func load(ctx context.Context, text string, flags ...string) error {
	cmd := command.Clean(ctx, "nft", append(flags, "-f", "-")...) // Bans do not fit into an argument.
	cmd.Stdin = strings.NewReader(text)
	_, err := command.Capture(cmd)
	return Explain(err)
}

// Try fails if the kernel would refuse a table with these chains. It changes nothing.
func Try(ctx context.Context, chains string) error {
	return load(ctx, "table inet iwx-test {\n"+chains+"}\n", "--check")
}

// Explain adds the message of nft to its error.
func Explain(err error) error {
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
		exit.Stderr, _, _ = bytes.Cut(exit.Stderr, []byte("\n")) // the other lines repeat the command
	}
	return fault.WithStderr(err)
}

// DeleteTables deletes all tables of this package and the files of deleted ones, as far as it can.
func DeleteTables(ctx context.Context) {
	for _, table := range allTables() {
		if table.Put(ctx, "") == nil {
			_ = atomicfile.Remove(table.savedFile())
		}
	}
}

// DeleteBalancerTables deletes the tables that belong to load balancing, as far as it can.
func DeleteBalancerTables(ctx context.Context) {
	_, _, _ = Diverted.Put(ctx, ""), Direct.Put(ctx, ""), Marked.Put(ctx, "")
}

// Chain returns a base chain that accepts what its rules, one per line, do not drop.
func Chain(kind, hook string, priority int, rules string) string {
	return fmt.Sprintf("chain %s_%s_%d {\ntype %[1]s hook %[2]s priority %[3]d\n%s}\n", kind, hook, priority, rules)
}

// Family returns nft's name for the IP version of an address.
func Family(addr netip.Addr) string { return map[bool]string{true: "ip", false: "ip6"}[addr.Is4()] }

// From returns the expression that matches packets from a network.
func From(network netip.Prefix) string { return Family(network.Addr()) + " saddr " + network.String() }

// To returns the expression that matches TCP packets to an address and port.
func To(at netip.AddrPort) string {
	return fmt.Sprintf("%s daddr %s tcp dport %d", Family(at.Addr()), at.Addr(), at.Port())
}

// BeforeDocker is the priority of iwx's rules that change a destination. Only the first such rule counts, and Docker and
// iptables use -100.
const BeforeDocker = -105

// Opening matches the first packet of a TCP connection.
const Opening = "tcp flags & (syn | ack) == syn"

// CheckKernel fails if the kernel would refuse this package's tables. It changes nothing.
func CheckKernel(ctx context.Context) error { return Try(ctx, SMTP{UIDs: "1-2"}.chains()) }

// Installed reports whether this server has nft, without which Put fails.
func Installed() bool {
	_, err := exec.LookPath("nft")
	return err == nil
}
