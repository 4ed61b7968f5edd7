// Package lib is the guide for readers. It has no code: it describes the parts of a cluster, and
// where its most important decisions are made.
//
// # The things
//
// A cluster is a manager and its nodes. Each server has a cluster.Identity, which says what it is,
// and the manager has a cluster.Node for each node. Everything that a server knows is in one SQLite
// file, a state.Store. On the manager, the tools write to it and wake the daemon; the nodes ask the
// daemon, with an open cluster.PollRequest, and report to it with a cluster.Report.
//
// The queue is a log of queue.Record. Most are entries: a queue.Command that the administrator has
// queued for all nodes or for some. Each node replays its entries in order, and every run of one is a
// cluster.Attempt. The log only grows, and a node's place in it is a number.
//
// What a server has to be, in contrast to what it has to do once, is its profile: a list of
// converge.Item, such as a mount, an address or the settings of a web server. Only the latest
// profile counts, and applying it again changes nothing. Package desired makes the profiles, and ops/appliers applies them.
//
// A site.Site is a domain with its aliases, its user, home, virtual host and certificate. The
// manager makes it first, and then queues an entry that has each node make the same. From the names of
// the sites follow the zones, dns.Zone.
//
// Visitors connect to a virtual IP on the manager. A lb.Policy says how one port of it is balanced
// over the servers, and a health.Checker finds out which of them work.
//
// A mail.Directory has the mail domains and addresses. The mailboxes are on the manager, and the nodes pass mail and
// logins on to it. The standby is a node with a copy of the manager's files, standby.Mirror, and can replace it.
//
// # The layers
//
// sys and cli are the machine and the command line. queue, converge, lb, site, dns and mail have the rules and drivers;
// cluster and alert what servers say to each other; state the cluster's data in SQLite, and database the customers'
// in MariaDB. ops has the operations on a whole cluster, queued the daemon, and tool only flags and printing. Each imports
// only what comes before it; CONTRIBUTING.md has the map.
//
// # The core and hosting
//
// The queue, the balancer, desired and nodestatus know the types of sites, mail and DNS, but none of their drivers. Each
// of those subjects provides what it adds to a server, in ops/sites/sitehost, ops/mail, ops/dns and database, and three
// lists collect that: ops/appliers/appliers.go has the appliers of the profile, ops/status/checks.go the conditions, and
// queued/duties.go the daemon's duties.
//
// # The queue
//
// To follow a command from iwx-queue add to a node's report, read tool/queuetool/add.go, ops/queue/entries/batch.go,
// state/log.go, cluster/poll.go, the package cluster/replay, and queue/attempt. None of them contains web, mail or DNS code.
//
// # The daemon
//
// queued/duties.go lists everything that iwx-queued runs on a manager, a node and a standby. Each duty is a small type in
// the package of its subject, such as database.QueryLimiter, or handover.Role for switchovers.
//
// # The decisions
//
// Whether a halted queue tries again is decided by replay.State.due, in lib/cluster/replay/step.go. State.Step calls
// it: a pure function of the state of a queue, an event, and the time. A node that is paused starts nothing, due or not.
//
// Whether a server may take traffic is decided by member.takesNew, in lib/lb/pool.go. If no server may, the policy's
// fallback says where visitors go. lb.View.Desired, a pure function, fills in what takesNew reads:
//
//   - the verdict of the server's checks, by health.Verdict.Step in lib/lb/health/verdict.go;
//   - whether it has applied its profile, by desired.Eligible in lib/desired/eligible.go;
//   - whether its self-test fails unlike those of the others, by Judge.Decide in lib/lb/judge.go;
//   - whether one of its services is broken although it answers the checks;
//   - whether its sites may be outdated, because its queue does not replay.
//
// Whether the standby may replace the manager, and what it does next, is decided by takeover.Next, in
// lib/ops/takeover/next.go: a pure function of the stored phase, the manager's answer and the age of the mirror. That
// package's documentation lists the phases of a switchover and a failover, and the file of each.
//
// What needs attention is decided by status.Inspect, in lib/ops/status/status.go, for status, alerts and metrics alike.
// It runs the checks that lib/ops/status/checks.go lists, and adds what the watchers in lib/queued/watchers.go have seen.
//
// The virtual host of a site is written by vhost.Server.Put, in lib/site/vhost/put.go, from a template
// that vhost.Server.Render fills in. What else has to happen so that a site changes on all servers, or on none, is in
// sites.Editor.Commit, in lib/ops/sites/commit.go.
package lib
