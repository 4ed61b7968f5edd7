// Package setuptool implements iwx-cluster-setup(8), which makes a server the manager or a node of
// a cluster, and undoes that again. Packages setup and takeover do the work.
package setuptool

import (
	"fmt"
	"net/netip"

	"iwx/lib/cli"
	"iwx/lib/cluster/preflight"
	"iwx/lib/sys/host"
)

// Tool returns iwx-cluster-setup.
func Tool() cli.Tool {
	return cli.Tool{
		Name:     "iwx-cluster-setup",
		Summary:  "make this server the manager or a node of a cluster",
		Grammar:  func() any { return new(grammar) },
		Complete: complete,
		Examples: map[string]string{
			"manager": `iwx-cluster-setup manager --quorum-ip 192.0.2.10
				iwx-cluster-setup manager --quorum-ip 192.0.2.10 --name web > recovery.key`,
			"node": `iwx-cluster-setup node
				iwx-cluster-setup node token.txt
				ssh root@manager iwx-node add web2 | iwx-cluster-setup node -`,
			"preflight": `iwx-cluster-setup preflight --quorum-ip 192.0.2.10
				iwx-cluster-setup preflight --manager 192.0.2.10`,
			"profile": `iwx-cluster-setup profile
				iwx-cluster-setup profile --dry-run`,
			"quorum-ip": `iwx-cluster-setup quorum-ip 192.0.2.20
				iwx-cluster-setup quorum-ip 192.0.2.20 --drop-old`,
			"backup": `iwx-cluster-setup backup
				iwx-cluster-setup backup /root/cluster.backup
				iwx-cluster-setup backup - | ssh backup@store.example 'cat > cluster.backup'`,
			"restore": `iwx-cluster-setup restore /root/cluster.backup --key recovery.key
				iwx-cluster-setup restore --repository sftp:backup@store.example:/srv/iwx --key recovery.key`,
			"promote": `iwx-cluster-setup promote --dry-run
				iwx-cluster-setup promote
				iwx-cluster-setup promote --fenced`,
			"reset": `iwx-cluster-setup reset
				iwx-cluster-setup reset --dry-run`,
		},
	}
}

type grammar struct {
	Manager   managerVerb   `cmd:"" help:"Make this server the manager of a new cluster."`
	Node      nodeVerb      `cmd:"" help:"Make this server a node, with a token from the manager."`
	Preflight preflightVerb `cmd:"" help:"Check whether this server meets the requirements."`
	Status    statusVerb    `cmd:"" help:"Report the setup of this server, and its problems."`
	Profile   profileVerb   `cmd:"" help:"Converge this server to its profile now."`
	QuorumIP  quorumVerb    `cmd:"" name:"quorum-ip" help:"Move the cluster to another address of its manager."`
	Renew     renewVerb     `cmd:"" help:"Renew the certificate of this server now."`
	Backup    backupVerb    `cmd:"" help:"Write an encrypted backup of the manager to a file."`
	Restore   restoreVerb   `cmd:"" help:"Make this server the manager again, from a backup."`
	Promote   promoteVerb   `cmd:"" help:"Make the standby the manager."`
	Reset     resetVerb     `cmd:"" help:"Undo the setup of this server."`
}

// complete returns the names of checks and the addresses of this server.
func complete(c *cli.Context, kind string) []cli.Candidate {
	var list []cli.Candidate
	switch kind {
	case "check":
		for _, name := range preflight.Names() {
			list = append(list, cli.Candidate{Value: name})
		}
	case "address":
		facts, err := host.Read("")
		if err != nil {
			return nil
		}
		for _, a := range facts.Addresses {
			if !a.Loopback && !a.Addr().IsLinkLocalUnicast() {
				list = append(list, cli.Candidate{Value: a.Addr().String(), Help: "on " + a.Interface})
			}
		}
	}
	return list
}

// ip is the value of a flag for an address.
type ip struct{ netip.Addr }

// UnmarshalText implements encoding.TextUnmarshaler.
func (a *ip) UnmarshalText(text []byte) (err error) {
	if a.Addr, err = netip.ParseAddr(string(text)); err != nil {
		return fmt.Errorf("%q is not an IP address", text)
	}
	return nil
}
