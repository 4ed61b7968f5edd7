// Package services watches the units that iwx relies on, and reports those that stay down. It starts none of them.
//
// This file derives the list from a server's profile and role. Watcher asks systemd about it, and systemd.Outage tells
// a restart from a failure. The result is a file, from which the status and a node's report take it. Package condition
// says what else follows from each service, so that one cause gives one alert.
package services

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"iwx/lib/alert"
	"iwx/lib/cluster"
	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/converge"
	"iwx/lib/converge/firewall"
	"iwx/lib/converge/storage"
	"iwx/lib/database/replication"
	"iwx/lib/desired"
	"iwx/lib/dns/dnsitem"
	"iwx/lib/lb/endpoint"
	"iwx/lib/lb/relay"
	"iwx/lib/lb/relay/relayhost"
	"iwx/lib/lb/vip"
	"iwx/lib/local"
	"iwx/lib/mail/mailitem"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/setup/feature"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/running"
	"iwx/lib/site/siteitem"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/systemd"
)

// service is something that should run on this server. If its unit does not exist, it is left out: it is optional, or
// the item that needs it fails.
type service struct {
	units    []string // All of them must run.
	label    string   // its name, if that is not the first unit's
	loss     string   // what users lose while it is down
	minor    bool     // that is only a warning
	onDemand bool     // it may be stopped, because its first client starts it
	off      bool     // this server does not use it

	// needed may be nil for "always". It is asked only about a service that is down, so it may read the state.
	needed func(context.Context) bool
}

// name returns the item of the service's condition.
func (s *service) name() string { return cmp.Or(s.label, strings.TrimSuffix(s.units[0], ".service")) }

// server is the server whose services are listed.
type server struct {
	*local.Server
	items []converge.Item // of its profile
}

// byKind returns the services that each kind of item relies on. A test fails if a kind is missing.
func (s server) byKind() map[string]func() []service {
	return map[string]func() []service{
		cluster.KindWeb:        s.web,
		mailitem.Kind:          s.mail,
		dnsitem.Kind:           s.zones,
		storage.KindExport:     s.exports,
		endpoint.Kind:          s.endpoint,
		relay.Kind:             s.relay,
		failover.KindCorosync:  s.corosync,
		siteitem.KindLocalhost: s.localhost,
		siteitem.KindHostKeys:  s.hostKeys,

		siteitem.KindStandardLocalhost: s.standardLocalhost,

		// These are settings of the kernel, of iwx-queued or of a service above.
		cluster.KindManager: nil, desired.KindWatch: nil, alert.Kind: nil, statebackup.CopyKind: nil, firewall.Kind: nil,
		vip.Kind: nil, failover.Kind: nil, siteitem.KindClientAddress: nil, siteitem.KindPasswords: nil, siteitem.KindSelfTest: nil,
		siteitem.KindHiddenProcesses: nil, desired.KindCache: nil,

		// These have conditions of their own: storage, and replica. iwx stops the standby's MariaDB to copy into it.
		storage.KindMount: nil, standby.Kind: nil,
	}
}

// services returns what should run on this server.
func (s server) services() (list []service) {
	byKind := s.byKind()
	for _, item := range s.items {
		if of := byKind[item.Kind]; of != nil {
			list = append(list, of()...)
			delete(byKind, item.Kind)
		}
	}
	if s.IsManager() {
		list = append(list, s.manager()...)
	}
	if !s.has(mailitem.Kind) && s.enabled("postfix.service") {
		list = append(list, s.postfix("this server sends no mail, not even alerts", s.sendsMail))
	}
	list = append(list, service{
		units: []string{local.MetricsUnit}, loss: "Prometheus gets no metrics", minor: true,
		off: !s.enabled(local.MetricsUnit), needed: s.servesMetrics,
	})
	return slices.DeleteFunc(list, func(v service) bool { return v.off })
}

func (s server) has(kind string) bool {
	return slices.ContainsFunc(s.items, func(item converge.Item) bool { return item.Kind == kind })
}

func (s server) enabled(unit string) bool { return systemd.IsWanted(s.Root, unit) }

// ifEnabled returns a minor service that an administrator or a tool turns on and off by enabling its unit.
func (s server) ifEnabled(unit, loss string) service {
	return service{units: []string{unit}, loss: loss, minor: true, off: !s.enabled(unit)}
}

// listening adds the socket of a service that is socket-activated. Then only that has to be active.
func (s server) listening(name string, v service) service {
	v.units = []string{name + ".service"}
	if s.enabled(name + ".socket") {
		v.units, v.onDemand = append(v.units, name+".socket"), true
	}
	return v
}

func (s server) startsAtBoot(name string) bool {
	return s.enabled(name+".service") || s.enabled(name+".socket")
}

// uses reports whether a feature has been enabled.
func (s server) uses(ctx context.Context, name string) bool {
	features, err := feature.Enabled(ctx, s.Store)
	return err != nil || slices.Contains(features, name)
}

func (s server) web() (list []service) {
	for _, web := range vhost.Find(s.Root) {
		if web.HasSites() && s.startsAtBoot(web.Name) { // An administrator disables it on a server that gets no visitors.
			list = append(list, s.listening(web.Name, service{loss: "this server serves no sites"}))
		}
	}
	shared := service{label: "php-fpm", loss: "this server cannot run the sites that still share a PHP-FPM"}
	for _, php := range phpfpm.SharedPools(s.Root) {
		shared.units = lists.AppendNew(shared.units, php.Service()+".service")
	}
	slices.Sort(shared.units)
	if shared.units != nil {
		list = append(list, shared)
	}
	family := host.FamilyOf(s.Root)
	ssh := family.Unit(host.SSHD)
	return append(list,
		service{
			units: []string{running.Daemon + ".service"}, loss: "this server runs neither the PHP nor the programs of sites",
			needed: func(context.Context) bool { return running.On(s.Root).Domains() != nil },
		},
		service{units: []string{"iwx-locks.service"}, loss: "other servers do not see the file locks of this server's sites", onDemand: true},
		s.ifEnabled("iwx-cache.service", "this server serves the sites without their page cache, login limits and shields"),
		service{
			units: []string{family.Unit(host.Cron) + ".service"}, loss: "this server cannot run the cron jobs of sites", minor: true,
			needed: s.runsJobs,
		},
		s.listening(ssh, service{
			loss: "customers cannot reach this server by SFTP or SSH", off: !s.startsAtBoot(ssh), needed: s.hasLogins,
		}),
	)
}

func (s server) runsJobs(ctx context.Context) bool {
	sites, err := s.Store.SitesWithJobs(ctx)
	return err != nil || len(sites) > 0 || s.uses(ctx, "web")
}

func (s server) hasLogins(ctx context.Context) bool {
	sites, err := s.Store.SitesWithKeys(ctx)
	return err != nil || len(sites) > 0 || s.has(siteitem.KindPasswords)
}

func (s server) mail() []service {
	if !s.IsManager() {
		return []service{
			s.postfix("this server accepts no mail, and its own stays in its queue", nil),
			s.listening("dovecot", service{loss: "mail clients cannot log in at this server"}),
		}
	}
	return []service{
		s.postfix("the cluster neither delivers nor sends mail", nil),
		s.listening("dovecot", service{loss: "nobody can read mail or log in to send it, and new mail waits in the queue"}),
		{units: []string{"rspamd.service"}, loss: "mail is neither signed nor checked for spam"},
		{
			units: []string{"postsrsd.service"}, loss: "forwarded mail or its bounces wait",
			needed: func(ctx context.Context) bool { return mailserver.Has(ctx, s.Root, mailserver.Rewriter) },
		},
	}
}

// postfix includes the instance that does the work on Debian 12, where postfix.service stays active without it.
func (s server) postfix(loss string, needed func(context.Context) bool) service {
	const instance = "postfix@-.service"
	units := []string{"postfix.service"}
	if s.enabled(instance) {
		units = append(units, instance)
	}
	return service{units: units, loss: loss, needed: needed}
}

// sendsMail reports whether a server without mailboxes relies on Postfix.
func (s server) sendsMail(ctx context.Context) bool {
	alerts := alert.Of(s.items).Mail
	if s.IsManager() {
		alerts = s.Config.Alert.Mail
	}
	return len(alerts) > 0 || s.uses(ctx, "mail")
}

func (s server) zones() []service {
	return []service{{units: []string{"named.service"}, loss: "this server answers no DNS queries, and zones are not kept up to date"}}
}

func (s server) exports() []service {
	exports := storage.ExportsOf(converge.Document{Items: s.items})
	if len(exports) == 0 || len(exports[0].Clients) == 0 {
		return nil
	}
	return []service{{units: []string{storage.ServerUnit, "nfs-mountd.service"}, loss: "the nodes cannot use the shared storage"}}
}

func (s server) endpoint() []service {
	return []service{{units: []string{endpoint.Unit}, loss: "the external balancer considers this server down"}}
}

func (s server) relay() []service {
	return []service{{units: []string{relayhost.Unit}, loss: "this server gets no clients from the balancer"}}
}

func (s server) corosync() []service {
	return []service{{units: []string{"corosync.service"}, loss: "automatic failover lacks this server's vote", minor: true}}
}

func (s server) localhost() []service {
	return []service{{
		units: []string{"iwx-localhost.service", "iwx-localhost.socket"}, onDemand: true,
		loss: "this server's sites cannot reach their databases as localhost",
	}}
}

func (s server) standardLocalhost() []service {
	return []service{{
		units: []string{"iwx-localhost-tcp.service", "iwx-localhost-tcp.socket"}, onDemand: true,
		loss: "this server's applications cannot reach their databases at 127.0.0.1",
	}}
}

func (s server) hostKeys() []service {
	return []service{{
		units: []string{"iwx-sftp.socket"}, loss: "customers cannot reach the cluster's addresses by SFTP or SSH",
		off: !atomicfile.Exists("/usr/sbin/sshd"),
	}}
}

// manager returns the services of the manager's role. iwx-queued and iwx-api have conditions of their own.
func (s server) manager() []service {
	mariaDB := host.FamilyOf(s.Root).Unit(host.MariaDBServer)
	return []service{
		s.listening(mariaDB, service{
			loss: "sites cannot use their databases", off: s.Config.Database.Server == "" || !s.startsAtBoot(mariaDB),
			needed: func(ctx context.Context) bool { return replication.RunsHere(ctx, s.Server) },
		}),
		{
			units: []string{local.BalanceUnit}, loss: "servers that fail stay in the pools, and those that recover stay out",
			off: !s.enabled(local.BalanceUnit), needed: s.balances,
		},
		{
			units: []string{"iwx-haproxy.service"}, loss: "the virtual IPs serve nobody",
			off: !s.enabled("iwx-haproxy.service"), needed: s.balances,
		},
		s.ifEnabled("iwx-mail-password.service", "webmail users cannot change their passwords"),
		{
			units: []string{"iwx-backup.timer", "iwx-snapshot.timer", "iwx-verify.timer"}, minor: true,
			loss: "snapshots are not taken or not verified",
			off:  s.Config.Backup.Repository == "" || !s.enabled("iwx-backup.timer"),
		},
	}
}

func (s server) balances(ctx context.Context) bool {
	setup, err := s.Store.Balancing(ctx)
	return err != nil || len(setup.Policies) > 0 && !setup.Stopped
}

func (s server) servesMetrics(context.Context) bool {
	if !s.IsManager() {
		return s.RelaysMetrics()
	}
	return s.Config.Metrics.Listen != "" || s.Config.Metrics.Textfile != ""
}
