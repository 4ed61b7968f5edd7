// Package lbtool implements iwx-lb(8), which configures load balancing, shows its
// state, and drains servers.
//
// Its verbs write the setup to the manager's state and wake the daemon, which
// configures the engine. Only diff and apply use the engine themselves.
package lbtool

import (
	"fmt"
	"os"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/desired"
	"iwx/lib/desired/zonestate"
	"iwx/lib/lb"
	"iwx/lib/lb/health"
	"iwx/lib/local"
	"iwx/lib/ops/balancer/client"
	"iwx/lib/sys/lists"
	"iwx/lib/tool/view"
)

// Tool returns iwx-lb.
func Tool() cli.Tool {
	return cli.Tool{
		Name:     "iwx-lb",
		Summary:  "manage load balancing",
		Grammar:  func() any { return &grammar{} },
		Complete: view.Completer(complete),
		Examples: map[string]string{
			"add": `iwx-lb add web
				iwx-lb add mail --vip 192.0.2.25 --persistence 1h
				iwx-lb add http --scheduler wrr --weight web1=200,web2=50 --check-path /health
				iwx-lb add 8080 --only web1 --only web2`,
			"edit": `iwx-lb edit http --weight web2=50
				iwx-lb edit mail --persistence 0
				iwx-lb edit https --only all --fallback reject`,
			"delete": `iwx-lb delete pop3
				iwx-lb delete mail --vip 192.0.2.25 --yes`,
			"status": `iwx-lb status
				iwx-lb status mail --watch
				iwx-lb status -H -o service,server,state`,
			"drain": `iwx-lb drain web2 --wait --wait-timeout 10m
				iwx-lb drain web2 imap imaps`,
			"ban": `iwx-lb ban 203.0.113.7 --for 24h --reason 'guesses passwords'
				iwx-lb ban 198.51.100.0/24 2001:db8:bad::/48
				iwx-lb ban --from crawlers.txt`,
			"unban": `iwx-lb unban 203.0.113.7`,
			"bans": `iwx-lb bans
				iwx-lb bans 198.51.100.7`,
			"probe": `iwx-lb probe
				iwx-lb probe web2
				iwx-lb probe web2 imap imaps`,
			"vip add": `iwx-lb vip add 192.0.2.80
				iwx-lb vip add 2001:db8::80
				iwx-lb vip add 10.0.0.100 --publish off`,
			"vip edit": `iwx-lb vip edit 10.0.0.100 --publish on`,
			"external": `iwx-lb external on
				iwx-lb export --format haproxy >haproxy.cfg
				iwx-lb external off`,
			"export": `iwx-lb export --format haproxy >haproxy.cfg
				iwx-lb export --format keepalived >keepalived.conf`,
		},
	}
}

type grammar struct {
	Add       addVerb       `cmd:"" help:"Start balancing a service."`
	Edit      editVerb      `cmd:"" help:"Change how a service is balanced."`
	Delete    deleteVerb    `cmd:"" help:"Stop balancing a service."`
	List      listVerb      `cmd:"" journal:"no" help:"List the policies."`
	Show      showVerb      `cmd:"" journal:"no" help:"Show a policy in detail."`
	Status    statusVerb    `cmd:"" journal:"no" help:"Show the state of each service and server."`
	Drain     drainVerb     `cmd:"" help:"Stop sending new connections to a server."`
	Undrain   undrainVerb   `cmd:"" help:"Resume sending connections to a server."`
	Ban       banVerb       `cmd:"" help:"Block web and mail visitors on all servers."`
	Unban     unbanVerb     `cmd:"" help:"Lift bans."`
	Bans      bansVerb      `cmd:"" journal:"no" help:"List the bans."`
	Probe     probeVerb     `cmd:"" journal:"no" help:"Check the services once, without changing anything."`
	VIP       vipVerbs      `cmd:"" name:"vip" help:"Manage the virtual IPs that clients connect to."`
	Engine    engineVerb    `cmd:"" help:"List the engines, or switch to another one."`
	Preflight preflightVerb `cmd:"" journal:"no" help:"Check whether this server can balance services."`
	Start     startVerb     `cmd:"" help:"Start balancing, now and at every boot."`
	Stop      stopVerb      `cmd:"" help:"Stop balancing; the manager handles all connections itself."`
	Restart   restartVerb   `cmd:"" group:"repair" help:"Restart the daemon."`
	Diff      diffVerb      `cmd:"" journal:"no" help:"Show how the engine differs from the configuration."`
	Apply     applyVerb     `cmd:"" group:"repair" help:"Apply the configuration to the engine."`
	Daemon    daemonVerb    `cmd:"" help:"Run the health checks and configure the engine (for systemd)."`

	External externalVerb `cmd:"" help:"Switch to or from an external balancer."`
	Export   exportVerb   `cmd:"" journal:"no" help:"Print a configuration for an external balancer."`
	Endpoint endpointVerb `cmd:"" help:"Serve the health endpoint for an external balancer (for systemd)."`
}

// ProvideBalancing opens this server for verbs that take it, see cli.Tool.
func (*grammar) ProvideBalancing(c *cli.Context) (*balancing, error) { return open(c) }

// balancing adds to client.Balancing what only the verbs of iwx-lb do.
type balancing struct{ *client.Balancing }

// Change changes the settings. If that moves the addresses of the sites or mail, it says so first. It calls change
// more than once.
func (b *balancing) Change(c *cli.Context, change func(*lb.Setup) error) error {
	return b.ConfirmChange(c, true, "", change)
}

// ConfirmChange is like Change, but asks a question before saving, unless yes is true.
func (b *balancing) ConfirmChange(c *cli.Context, yes bool, question string, change func(*lb.Setup) error) error {
	var future *desired.Cluster
	err := zonestate.Announce(c, b.Server, func(cluster *desired.Cluster) error {
		future = cluster
		future.ReleaseKept()
		return change(&future.Balancing)
	})
	if err != nil {
		return err
	}
	if err := c.Confirm(yes, "%s", question); err != nil {
		return err
	}
	watch := zonestate.WatchCluster(c, b.Server)
	defer watch.Report(c)
	return b.Balancing.Change(c, func(setup *lb.Setup) error {
		future.Balancing = *setup // Another tool may have changed it meanwhile.
		future.ReleaseKept()
		*setup = future.Balancing
		return change(setup)
	})
}

// open opens this server, which has to be the manager.
func open(c *cli.Context) (*balancing, error) {
	server, err := local.Open(c)
	if err != nil {
		return nil, err
	}
	b, err := client.Open(c, server)
	return &balancing{b}, err
}

// warnIdle warns if a change has no effect yet.
func (b *balancing) warnIdle(c *cli.Context) {
	if _, err := os.Stat(b.EngineOpen); err == nil && !b.Balancer().Runs() {
		c.Notef("next: iwx-lb start")
		return
	}
	b.Balancer().WarnIfDown(c, "changes will take effect once it is running")
}

// complete returns the candidates for shell completion of an argument of this kind: servers, policies,
// virtual IPs, services, engines, or the values of a flag.
func complete(c *cli.Context, kind string) (list []cli.Candidate) {
	b, err := open(c)
	if err != nil {
		return nil
	}
	offer := func(value, help string) { list = append(list, cli.Candidate{Value: value, Help: help}) }
	ability, _ := lb.AbilityOf(b.Setup.Engine)
	if kind == "probe" {
		for _, s := range b.Servers {
			help := "node"
			if s.Manager {
				help = "the manager"
			}
			offer(s.Name, help)
		}
	}
	if kind == "policy" || kind == "probe" {
		for i := range b.Setup.Policies {
			offer(b.Setup.Policies[i].Name(), "on "+b.Setup.Policies[i].VIP.String())
		}
	}
	switch kind {
	case "vip":
		for _, v := range b.Setup.VIPs {
			offer(v.Addr.String(), strings.Join(servicesAt(&b.Setup, v.Addr), ", "))
		}
	case "ban":
		bans, _ := b.Store.Bans(c)
		for _, ban := range bans {
			if ban.Agent == "" {
				offer(ban.String(), ban.Reason)
			}
		}
	case "service":
		for _, name := range lb.Groups() {
			offer(name, "group of services")
		}
		for _, s := range lb.Services() {
			offer(s.Name, fmt.Sprintf("port %d", s.Port))
		}
	case "engine":
		for _, a := range lb.Abilities() {
			offer(a.Engine, "")
		}
	}
	words := map[string][]string{
		"scheduler":  ability.Schedulers,
		"forwarding": forwardings(ability),
		"fallback":   {string(lb.ToManager), string(lb.ToAll), string(lb.ToNone)},
		"level":      {string(health.Connect), string(health.Speak), string(health.Certificate)},
		"publish":    {"auto", "on", "off"},
		"switch":     {"on", "off"},
	}
	return append(list, view.Offer(words[kind])...)
}

func forwardings(ability lb.Ability) []string {
	return lists.Map(ability.Forwardings, func(f lb.Forwarding) string { return string(f) })
}
