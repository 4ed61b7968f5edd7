package metrics

import (
	"cmp"
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"iwx/lib/lb"
	"iwx/lib/lb/health"
	"iwx/lib/local"
	"iwx/lib/ops/balancer/control"
	"iwx/lib/ops/status"
	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/suite"
)

// metric describes a metric. Names and units follow prometheus.io/docs/practices/naming.
type metric struct {
	*prometheus.Desc
	kind prometheus.ValueType
}

func gauge(name, help string, labels ...string) metric {
	return metric{prometheus.NewDesc("iwx_"+name, help, labels, nil), prometheus.GaugeValue}
}

func counter(name, help string, labels ...string) metric {
	m := gauge(name, help, labels...)
	m.kind = prometheus.CounterValue
	return m
}

// metrics has all metrics. The values of the labels are servers, virtual services, and words of iwx: no
// label has a value for each site or entry, of which there can be thousands.
type metrics struct {
	info, records, attempts, state, pending, seen, failed, conditions           metric
	backup, snapshot, verify, mirror, certificate, cache                        metric
	balancer, up, weight, checked, checkTime, connections, otherConns, sessions metric
}

func newMetrics() metrics {
	return metrics{
		info:     gauge("info", "Cluster name and the manager's iwx version. Always 1.", "cluster", "version"),
		records:  counter("queue_records_total", "Records in the command queue's log."),
		attempts: counter("attempts_total", "Attempts to run queue entries, across all nodes."),

		state:       gauge("node_state", "State of a node's queue, as shown by iwx-node status. Always 1.", "node", "state"),
		pending:     gauge("node_pending_records", "Log records that a node has yet to replay.", "node"),
		seen:        gauge("node_last_seen_timestamp_seconds", "When the manager last heard from a node.", "node"),
		failed:      gauge("node_failed_attempts", "Failed attempts at the entry that has halted a node.", "node"),
		conditions:  gauge("conditions", "Number of a server's conditions, by kind and severity: ok, warning, unknown or failed.", "server", "kind", "severity"),
		certificate: gauge("certificate_expiry_timestamp_seconds", "When a server's cluster certificate expires.", "server"),
		mirror:      gauge("mirror_timestamp_seconds", "The time up to which the standby has every known change to the shares.", "server"),
		backup:      gauge("backup_timestamp_seconds", "When the manager's state was last backed up."),
		snapshot:    gauge("snapshot_timestamp_seconds", "When the last successful snapshot started."),
		verify:      gauge("verify_timestamp_seconds", "When the snapshots were last verified."),
		cache:       counter("cache_requests_total", "Requests for sites with a page cache, by result: hit or miss.", "server", "result"),

		balancer:    gauge("lb_up", "Whether iwx-lb daemon is running and its engine matches the configuration."),
		up:          gauge("lb_server_up", "Whether a server passes its health checks.", "service", "server"),
		weight:      gauge("lb_server_weight", "A server's weight in the engine; at 0 it gets no new connections.", "service", "server"),
		checked:     gauge("lb_check_timestamp_seconds", "When a server was last checked.", "service", "server"),
		checkTime:   gauge("lb_check_duration_seconds", "How long the last check of a server took.", "service", "server"),
		connections: gauge("lb_connections", "Established connections to a server.", "service", "server"),
		otherConns:  gauge("lb_other_connections", "Connections to a server that are opening or closing.", "service", "server"),
		sessions:    counter("lb_sessions_total", "Connections sent to a server; for plain HTTP, HAProxy counts requests.", "service", "server"),
	}
}

// collector implements prometheus.Collector. Each request reads the state of the manager, and asks
// iwx-lb daemon if there is a virtual service.
type collector struct {
	metrics
	ctx    context.Context
	server *local.Server
}

// Describe describes nothing, so that the registry checks the metrics when they are collected.
func (*collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector. An error makes the whole request fail. The registry calls it in a
// goroutine of its own.
func (c *collector) Collect(out chan<- prometheus.Metric) {
	if err := panics.Catch(func() error { return c.collect(out) }); err != nil {
		out <- prometheus.NewInvalidMetric(c.info.Desc, err)
	}
}

// collect reads the manager's state, and sends the metrics of the queue, the servers, their certificates, the
// backups and the virtual services to out.
func (c *collector) collect(out chan<- prometheus.Metric) error {
	send := func(m metric, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(m.Desc, m.kind, value, labels...)
	}
	sendTime := func(m metric, t time.Time, labels ...string) {
		if !t.IsZero() { // the zero time has no sample
			send(m, float64(t.UnixMilli())/1000, labels...)
		}
	}
	identity, err := c.server.Store.Identity(c.ctx)
	if err != nil {
		return err
	}
	if err := checkNotReplaced(c.ctx, c.server); err != nil {
		return err
	}
	send(c.info, 1, identity.ClusterName, suite.Version)
	last, err := c.server.Store.LastEntry(c.ctx)
	if err != nil {
		return err
	}
	attempts, err := c.server.Store.Attempted(c.ctx)
	if err != nil {
		return err
	}
	send(c.records, float64(last))
	send(c.attempts, float64(attempts))

	// The nodes and the manager.
	server := *c.server // gets the current settings
	server.Identity = identity
	status, err := status.Inspect(c.ctx, &server)
	if err != nil {
		return err
	}
	sendCache := func(name string, counts site.CacheCounts) {
		if counts != (site.CacheCounts{}) {
			send(c.cache, float64(counts.Hits), name, "hit")
			send(c.cache, float64(counts.Misses), name, "miss")
		}
	}
	sendCache(identity.Name, unit.On(server.Root, nil).CacheReport(c.ctx).Total)
	for i := range status.Nodes {
		n := &status.Nodes[i]
		sendCache(n.Name, n.Status.Cache)
		send(c.state, 1, n.Name, n.QueueState())
		send(c.pending, float64(n.Lag), n.Name)
		sendTime(c.seen, n.LastSeen, n.Name)
		failed := 0
		if b := n.Status.Blocked; b != nil {
			failed = b.Attempts
		}
		send(c.failed, float64(failed), n.Name)
		if m := n.Status.Mirror; m != nil && m.LastFullCopy != 0 {
			sendTime(c.mirror, time.UnixMilli(m.LastFullCopy), n.Name)
		}
	}
	counts := map[[3]string]int{}
	for _, condition := range status.All() {
		counts[[3]string{cmp.Or(condition.Node, identity.Name), condition.Kind, condition.Severity.String()}]++
	}
	for labels, n := range counts {
		send(c.conditions, float64(n), labels[:]...)
	}
	members, err := c.server.Store.Members(c.ctx)
	if err != nil {
		return err
	}
	for i := range members {
		sendTime(c.certificate, members[i].Certificate.Expires, members[i].Name)
	}
	sendTime(c.certificate, status.Expires, identity.Name)
	if backup, err := c.server.Store.LastBackup(c.ctx); err != nil {
		return err
	} else if backup != nil {
		sendTime(c.backup, backup.At)
	}
	snapshot, err := c.server.Store.LastSnapshot(c.ctx, server.Config.Backup.Repository)
	if err != nil {
		return err
	}
	sendTime(c.snapshot, snapshot.At)
	sendTime(c.verify, status.Verified)

	// The virtual services.
	balancing, err := c.server.Store.Balancing(c.ctx)
	if err != nil || len(balancing.Policies) == 0 {
		return err
	}
	report, err := control.Status(c.ctx, c.server.Balance)
	works := 0.0
	if err == nil && report.Error == "" {
		works = 1
	}
	send(c.balancer, works)
	for i := range report.Services {
		c.service(&report, &report.Services[i], send, sendTime)
	}
	return nil
}

// service sends the metrics of each server of a virtual service. It leaves out weights and connections if the
// engine cannot be read, or an external balancer has them. sendTime sends a time as a value.
func (c *collector) service(report *lb.Report, s *lb.ServiceReport, send func(metric, float64, ...string), sendTime func(metric, time.Time, ...string)) {
	service := s.Policy.Key().String()
	for _, m := range s.Members {
		up := 0.0
		if m.Verdict.State == health.Up || m.Verdict.State == health.Starting {
			up = 1
		}
		send(c.up, up, service, m.Name)
		if last := m.Verdict.Last; !last.At.IsZero() {
			sendTime(c.checked, last.At, service, m.Name)
			send(c.checkTime, last.Took.Seconds(), service, m.Name)
		}
		if report.EngineUnreadable || report.External {
			continue
		}
		send(c.weight, float64(m.Weight), service, m.Name)
		send(c.connections, float64(m.Active), service, m.Name)
		send(c.otherConns, float64(m.Other), service, m.Name)
		send(c.sessions, float64(m.Total), service, m.Name)
	}
}
