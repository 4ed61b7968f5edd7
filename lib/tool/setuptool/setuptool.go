// Package setuptool implements iwx-cluster-setup(8), which makes a server the manager or a node of
// a cluster, and undoes that again. Packages setup and takeover do the work.
package setuptool

import (
	"fmt"
	"net/netip"

	"iwx/lib/cli"
	"iwx/lib/ops/setup/feature"
	"iwx/lib/sys/host"
	"iwx/lib/tool/view"
)

// Tool returns iwx-cluster-setup.
func Tool() cli.Tool {
	return cli.Tool{
		Name:     "iwx-cluster-setup",
		Summary:  "set up this server as the manager or a node of a cluster",
		Grammar:  func() any { return new(grammar) },
		Complete: view.Completer(complete),
		Examples: map[string]string{
			"manager": `iwx-cluster-setup manager --quorum-ip 192.0.2.10
				iwx-cluster-setup manager --quorum-ip 192.0.2.10 --name web > recovery.key`,
			"node": `iwx-cluster-setup node
				iwx-cluster-setup node token.txt
				ssh root@manager iwx-node add web2 | iwx-cluster-setup node -`,
			"preflight": `iwx-cluster-setup preflight --quorum-ip 192.0.2.10
				iwx-cluster-setup preflight --manager 192.0.2.10`,
			"enable": `iwx-cluster-setup enable web php database
				iwx-cluster-setup enable mail --dry-run`,
			"install": `iwx-cluster-setup install nfs-server apache restic`,
			"config set": `iwx-cluster-setup config set acme.terms true
				iwx-cluster-setup config set alert.mail=ann@example.org,bob@example.org alert.repeat=12h`,
			"profile": `iwx-cluster-setup profile
				iwx-cluster-setup profile --dry-run`,
			"quorum-ip": `iwx-cluster-setup quorum-ip 192.0.2.20
				iwx-cluster-setup quorum-ip 192.0.2.20 --drop-old`,
			"backup": `iwx-cluster-setup backup
				iwx-cluster-setup backup /root/cluster.backup
				iwx-cluster-setup backup - | ssh backup@store.example 'cat > cluster.backup'`,
			"restore": `iwx-cluster-setup restore /root/cluster.backup --key recovery.key
				iwx-cluster-setup restore --repository sftp:backup@store.example:/srv/iwx --key recovery.key`,
			"reset": `iwx-cluster-setup reset
				iwx-cluster-setup reset --dry-run`,
		},
	}
}

type grammar struct {
	Manager   managerVerb   `cmd:"" help:"Create a new cluster with this server as its manager."`
	Node      nodeVerb      `cmd:"" help:"Join a cluster as a node, using a token from the manager."`
	Preflight preflightVerb `cmd:"" journal:"no" help:"Check whether this server meets the requirements."`
	Status    statusVerb    `cmd:"" journal:"no" help:"Show this server's role and any problems."`
	Enable    enableVerb    `cmd:"" help:"Install and set up features, such as web or mail, on all servers."`
	Install   installVerb   `cmd:"" group:"repair" help:"Install and set up programs on this server only."`
	Config    configVerbs   `cmd:"" help:"Show and change the settings in iwx.toml."`
	Profile   profileVerb   `cmd:"" group:"repair" help:"Apply this server's profile now."`
	QuorumIP  quorumVerb    `cmd:"" name:"quorum-ip" help:"Change the address at which nodes reach the manager."`
	Renew     renewVerb     `cmd:"" group:"repair" help:"Renew this server's certificate now."`
	Backup    backupVerb    `cmd:"" help:"Write an encrypted backup of the manager's state."`
	Restore   restoreVerb   `cmd:"" group:"repair" help:"Restore the manager from a backup onto this server."`
	Reset     resetVerb     `cmd:"" group:"repair" help:"Undo this server's setup."`
}

// complete returns the candidates for an argument of a kind.
func complete(c *cli.Context, kind string) []cli.Candidate {
	var list []cli.Candidate
	switch kind {
	case "key":
		return completeKeys()
	case "setting":
		return completeSetting(c)
	case "feature":
		for _, f := range feature.All() {
			list = append(list, cli.Candidate{Value: f.Name, Help: f.Summary})
		}
	case "program":
		return view.Offer(feature.Programs())
	case "role":
		return view.Offer([]string{"manager", "node"})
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
