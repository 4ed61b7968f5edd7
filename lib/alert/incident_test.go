package alert

import (
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/condition"
)

// The cluster of these tests has the manager web1, the standby web2, and web3.

func failed(node, kind, item, state string) condition.Condition {
	return condition.Condition{Node: node, Kind: kind, Item: item, State: state, Severity: condition.Failed, Hint: "hint of " + kind}
}

func withHeadline(c condition.Condition, headline string) condition.Condition {
	c.Headline = headline
	return c
}

// pool returns the web pool, with the states of web1, web2 and web3.
func pool(states ...string) (list []condition.Condition) {
	for i, state := range states {
		c := failed([]string{"web1", "web2", "web3"}[i], condition.KindPool, "http", state)
		if state == "up" {
			c.Severity = condition.OK
		}
		list = append(list, c)
	}
	return list
}

// decided returns the condition of automatic failover.
func decided(state, reason string) condition.Condition {
	severity := map[string]condition.Severity{"armed": condition.OK, "paused": condition.OK, "refused": condition.Failed}
	c := condition.Condition{Kind: condition.KindFailover, State: state, Detail: reason, Severity: condition.Warning}
	if special, found := severity[state]; found {
		c.Severity = special
	}
	if state == "refused" {
		c.Hint = "iwx-standby promote --fenced"
	}
	return c
}

func cluster3(pool []condition.Condition, more ...condition.Condition) Situation {
	return Situation{Manager: "web1", Standby: "web2", ReplacesBroken: true, Conditions: slices.Concat(more, pool)}
}

func (s Situation) with(change func(*Situation)) Situation {
	change(&s)
	return s
}

var (
	healthy     = pool("up", "up", "up")
	noManager   = withHeadline(failed("web1", condition.KindManager, "", "does not answer"), "web1 does not answer")
	noMariaDB   = withHeadline(failed("", condition.KindDatabases, "", "not writable"), "MariaDB on web1 cannot start")
	noLogins    = failed("", condition.KindSelfTest, "database", "failed on all servers")
	noShare     = failed("web2", condition.KindSelfTest, "share", "failed")
	noReplica   = failed("web2", condition.KindReplica, "", "not ready")
	noWeb3      = failed("web3", condition.KindQueue, "", "unreachable")
	emptyPool   = failed("", condition.KindPool, "http", "failed")
	databaseOff = func(s *Situation) { s.Database = Database{Used: true, Down: true, Restarting: true} }
)

// mariaDBDown returns a cluster whose MariaDB cannot start, with a state of failover.
func mariaDBDown(state, reason string) Situation {
	return cluster3(healthy, noLogins, noReplica, decided(state, reason), noMariaDB).with(databaseOff)
}

// administrator receives the messages about a cluster.
type administrator struct {
	told map[string]Told
	rule Rule
}

// look returns the message that is sent at a time, or the zero Message.
func (a *administrator) look(at time.Duration, s Situation) Message {
	now := start.Add(at)
	var news []News
	a.told, news = Next(a.told, Incidents(&s), a.rule, now)
	if len(news) == 0 {
		return Message{}
	}
	Say(a.told, news, now)
	m := Write("prod", "web1", &s, news, now)
	m.Subject = strings.TrimPrefix(m.Subject, "[prod] ")
	return m
}

// TestIncidents checks the subject and the first line of the ordinary incidents, and the subject of their recovery.
func TestIncidents(t *testing.T) {
	const awayFromWeb3 = "iwx keeps visitors away from web3 until it recovers, and sends them to web1, web2."
	for name, tt := range map[string]struct {
		is                   Situation
		subject, first, over string
	}{
		"the manager is lost": {
			cluster3(nil, decided("waiting", "the manager is gone"), noManager, noShare),
			"Sites are down: web1 does not answer",
			"Automatic failover to web2 is armed, and is waiting: the manager is gone.",
			"Sites are up again; over: web1 does not answer",
		},
		"the manager is silent, and nothing shows what visitors get": {
			cluster3(nil, noManager),
			"Sites may be down: web1 does not answer",
			"Automatic failover is not armed, so no server takes over by itself.",
			"Sites are up again; over: web1 does not answer",
		},
		"the manager is lost while failover is paused": {
			cluster3(nil, decided("paused", ""), noManager, noShare),
			"Sites are down: web1 does not answer",
			"Automatic failover to web2 is not acting, because it is paused. To resume it: iwx-standby failover resume",
			"Sites are up again; over: web1 does not answer",
		},
		"the manager's disk hangs": {
			cluster3(nil, decided("refused", "the replica is behind"), noShare,
				withHeadline(failed("web1", condition.KindManager, "", "broken"), "web1 cannot write to its disk")),
			"Sites are down: web1 cannot write to its disk; failover refused",
			"Automatic failover to web2 is not acting: the replica is behind.",
			"Sites are up again; over: web1 cannot write to its disk",
		},
		"MariaDB is down": {
			mariaDBDown("waiting", "it may still recover"),
			"Sites are down: MariaDB on web1 cannot start",
			"iwx keeps trying to start MariaDB.",
			"Sites are up again; over: MariaDB on web1 cannot start",
		},
		"MariaDB is down, and failover is armed only for a lost manager": {
			mariaDBDown("armed", "").with(func(s *Situation) { s.ReplacesBroken, s.Database.Restarting = false, false }),
			"Sites are down: MariaDB on web1 cannot start",
			"Automatic failover to web2 is not acting: it is armed only for a lost manager, and web1 still answers.",
			"Sites are up again; over: MariaDB on web1 cannot start",
		},
		"MariaDB is down, but no site has a database": {
			cluster3(healthy, noLogins, noMariaDB),
			"MariaDB on web1 cannot start",
			"Automatic failover is not armed, so no server takes over by itself.",
			"over: MariaDB on web1 cannot start",
		},
		"only the manager is known to miss the external database server": {
			cluster3(healthy, decided("armed", ""),
				withHeadline(failed("", condition.KindDatabases, "db", "not writable"), "the database server db does not answer"),
			).with(func(s *Situation) { s.Database = Database{Used: true, Down: true} }),
			"Sites may be down: the database server db does not answer",
			"web1: databases not writable, since 2026-12-21 14:00 UTC (0s)",
			"Sites are up again; over: the database server db does not answer",
		},
		"a share is not mounted": {
			cluster3(pool("up", "up", "unready"), failed("web3", condition.KindSelfTest, "share", "failed"),
				failed("web3", condition.KindProfile, "mount /srv/iwx", "failed"), failed("web3", condition.KindStorage, "/srv/iwx", "missing")),
			"Sites are up: /srv/iwx is not mounted on web3", awayFromWeb3, "Sites are up; over: /srv/iwx is not mounted on web3",
		},
		"the NFS server has stopped": {
			cluster3(healthy, noShare, failed("web2", condition.KindStorage, "/srv/iwx", "hung"), failed("", condition.KindStorage, "", "not served")),
			"Some visits may fail: the NFS server on web1 is not running",
			"web1: storage not served, since 2026-12-21 14:00 UTC (0s)",
			"Sites are up again; over: the NFS server on web1 is not running",
		},
		"a node is lost": {
			cluster3(pool("up", "up", "down"), noWeb3),
			"Sites are up: web3 is unreachable", awayFromWeb3, "Sites are up; over: web3 is unreachable",
		},
		"a node is lost, and there is no balancer": {
			cluster3(nil, noWeb3),
			"web3 is unreachable", "web3: unreachable, since 2026-12-21 14:00 UTC (0s)", "over: web3 is unreachable",
		},
		"the last web servers are lost": {
			cluster3(nil, emptyPool, failed("web2", condition.KindQueue, "", "unreachable"), noWeb3),
			"Sites are down: web2, web3 are unreachable",
			"web2: unreachable, since 2026-12-21 14:00 UTC (0s)",
			"Sites are up again; over: web2, web3 are unreachable",
		},
		"the disk is full": {
			cluster3(healthy, noMariaDB, failed("", condition.KindDisk, "", "full"), decided("armed", "")).
				with(func(s *Situation) { s.Database.Used = true }),
			"Sites cannot save data: the disk of web1 is full",
			"Automatic failover to web2 is armed, but is not acting: web2 has not found a fault that a takeover would cure.",
			"Sites are up again; over: the disk of web1 is full",
		},
		"a web server has stopped": {
			cluster3(pool("up", "up", "down"), failed("web3", condition.KindSelfTest, "web server", "failed"),
				failed("web3", condition.KindWebServer, "", "does not answer")),
			"Sites are up: the web server on web3 does not answer", awayFromWeb3, "Sites are up; over: the web server on web3 does not answer",
		},
		"a web server has stopped, and stays in the pool": {
			cluster3(pool("up", "up", "failing"), failed("web3", condition.KindWebServer, "", "does not answer")),
			"Some visits may fail: the web server on web3 does not answer",
			"web3 still gets visitors.",
			"Sites are up again; over: the web server on web3 does not answer",
		},
		"two unrelated problems": {
			cluster3(pool("up", "up", "down"), noWeb3, noLogins, noMariaDB).with(databaseOff),
			"Sites are down: MariaDB on web1 cannot start; web3 is unreachable",
			"iwx keeps trying to start MariaDB.",
			"Sites are up again; over: MariaDB on web1 cannot start; over: web3 is unreachable",
		},
		"a problem that does not concern visitors": {
			cluster3(healthy, failed("", condition.KindBackup, "", "overdue")),
			"web1: backup overdue", "web1: backup overdue, since 2026-12-21 14:00 UTC (0s)", "over: web1: backup overdue",
		},
	} {
		t.Run(name, func(t *testing.T) {
			var a administrator
			m := a.look(0, tt.is)
			if first, _, _ := strings.Cut(m.Text, "\n"); m.Subject != tt.subject || first != tt.first {
				t.Errorf("want %q and %q, got:\n%s\n%s", tt.subject, tt.first, m.Subject, m.Text)
			}
			if m = a.look(time.Minute, cluster3(healthy)); m.Subject != tt.over || m.Verdict != "ok" {
				t.Errorf("want %q, got %+v", tt.over, m)
			}
		})
	}
}

// TestIncidentText compares a whole message. The cause decides the variables of the alert command.
func TestIncidentText(t *testing.T) {
	var a administrator
	m := a.look(0, mariaDBDown("waiting", "it may still recover"))
	const want = `iwx keeps trying to start MariaDB.
Automatic failover to web2 is armed, and is waiting: it may still recover.

web1: databases not writable, since 2026-12-21 14:00 UTC (0s)
next: hint of databases

As a result:
- self-test failed on all servers: database: failed on all servers
- web2: replica not ready

Sent by web1, cluster prod.
To list all current problems: iwx-cluster-setup status
`
	if m.Text != want || m.Server != "web1" || m.Verdict != "databases not writable" {
		t.Errorf("%+v", m)
	}
}

// TestCourseOfIncidents checks which changes within an incident are worth a message.
func TestCourseOfIncidents(t *testing.T) {
	type step struct {
		is   Situation
		want string
	}
	const mariaDB = "Sites are down: MariaDB on web1 cannot start"
	well, waiting := cluster3(healthy), mariaDBDown("waiting", "")
	steps := func(s Situation, states ...string) (list []step) {
		for _, state := range states {
			changed := s
			changed.Conditions = append(slices.Clone(s.Conditions), decided(state, ""))
			list = append(list, step{changed, ""})
		}
		return list
	}
	slowFailover := strings.Fields("waiting starting running waiting starting running waiting running")
	onlyMariaDB := cluster3(healthy, noMariaDB).with(databaseOff)
	lostNode := cluster3(pool("up", "up", "down"), noWeb3)
	noCron, noPostfix := failed("web3", condition.KindService, "cron", "down"), failed("web3", condition.KindService, "postfix", "down")
	noDovecot := failed("", condition.KindService, "dovecot", "down")
	noSMTP, noIMAP := failed("web3", condition.KindPool, "smtp", "down"), failed("web3", condition.KindPool, "imap", "down")
	unitOfMariaDB := cluster3(healthy, noMariaDB, failed("", condition.KindService, "mariadb", "down")).with(databaseOff)
	for name, course := range map[string][]step{
		"consequences and the steps of a failover add no message": slices.Concat(
			[]step{{onlyMariaDB, ""}, {onlyMariaDB, mariaDB}, {waiting, ""}, {waiting, ""}}, steps(onlyMariaDB, slowFailover...)),
		"the steps of a failover are never on and off": steps(well, slowFailover...),
		"a refusal is news, once": {
			{waiting, ""}, {waiting, mariaDB}, {mariaDBDown("refused", ""), ""},
			{mariaDBDown("refused", ""), mariaDB + "; failover refused"}, {mariaDBDown("refused", ""), ""},
			{well, ""}, {well, "Sites are up again; over: MariaDB on web1 cannot start"},
		},
		"a consequence takes a moment to recover": {
			{waiting, ""}, {waiting, mariaDB}, {cluster3(healthy, noReplica), ""},
			{well, "Sites are up again; over: MariaDB on web1 cannot start"}, {well, ""},
		},
		"a consequence outlasts its cause": {
			{waiting, ""}, {waiting, mariaDB}, {cluster3(healthy, noReplica), ""},
			{cluster3(healthy, noReplica), "Sites are up again; web2: replica not ready; over: MariaDB on web1 cannot start"},
		},
		"a consequence takes the sites down": {
			{lostNode, ""}, {lostNode, "Sites are up: web3 is unreachable"}, {cluster3(nil, noWeb3, emptyPool), ""},
			{cluster3(nil, noWeb3, emptyPool), "Sites are down: web3 is unreachable"},
		},
		"one of two incidents ends": {
			{cluster3(healthy, noWeb3, noMariaDB).with(databaseOff), ""},
			{cluster3(healthy, noWeb3, noMariaDB).with(databaseOff), mariaDB + "; web3 is unreachable"},
			{onlyMariaDB, ""}, {onlyMariaDB, "over: web3 is unreachable"},
		},
		"each service is news, once": {
			{cluster3(healthy, noCron), ""}, {cluster3(healthy, noCron), "cron is down on web3"},
			{cluster3(healthy, noCron, noPostfix), ""}, {cluster3(healthy, noCron, noPostfix), "postfix is down on web3"},
			{cluster3(healthy, noCron), ""}, {cluster3(healthy, noCron), "over: postfix is down on web3"},
		},
		"a balanced service does not delay the alert of its pool": {
			{cluster3(healthy, noSMTP), ""}, {cluster3(healthy, noSMTP, noPostfix), "postfix is down on web3"},
			{cluster3(healthy, noSMTP, noPostfix), ""}, {well, ""}, {well, "over: postfix is down on web3"},
		},
		"a balanced service does not repeat the alert of its pool": {
			{cluster3(healthy, noSMTP), ""}, {cluster3(healthy, noSMTP), "web3: pool down"},
			{cluster3(healthy, noSMTP, noPostfix), ""}, {cluster3(healthy, noSMTP, noPostfix), ""},
			{well, ""}, {well, "over: postfix is down on web3"},
		},
		"a service fails long after its pool": {
			{cluster3(healthy, noSMTP), ""}, {cluster3(healthy, noSMTP), "web3: pool down"}, {cluster3(healthy, noSMTP), ""},
			{cluster3(healthy, noSMTP), ""}, {cluster3(healthy, noSMTP, noPostfix), ""},
			{cluster3(healthy, noSMTP, noPostfix), "postfix is down on web3"},
		},
		"the manager's Dovecot explains the pools of the nodes": {
			{cluster3(healthy, noDovecot, noIMAP), ""}, {cluster3(healthy, noDovecot, noIMAP), "dovecot is down on web1"},
		},
		"the unit of MariaDB adds no message": {
			{onlyMariaDB, ""}, {onlyMariaDB, mariaDB}, {unitOfMariaDB, ""}, {unitOfMariaDB, ""},
		},
		"a node finds a new manager": {
			{cluster3(nil, noManager), ""}, {cluster3(nil, noManager), "Sites may be down: web1 does not answer"},
			{Situation{Manager: "web2"}, ""}, {Situation{Manager: "web2"}, "over: web1 does not answer; web2 is the manager now"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := administrator{rule: Rule{Delay: time.Minute}}
			for i, s := range course {
				if got := a.look(time.Duration(i)*time.Minute, s.is).Subject; got != s.want {
					t.Errorf("step %d: %q, want %q", i, got, s.want)
				}
			}
		})
	}
}

// TestHold checks that the witness reports a lost manager late while the standby runs, and at once when that is gone.
func TestHold(t *testing.T) {
	lost := cluster3(nil, noManager, noShare)
	held := lost.with(func(s *Situation) { s.Hold = 10 * time.Minute })
	for after, then := range map[time.Duration]Situation{10 * time.Minute: held, 3 * time.Minute: lost} {
		a := administrator{rule: Rule{Delay: time.Minute}}
		a.look(0, held)
		if m := a.look(2*time.Minute, held); m.Subject != "" {
			t.Errorf("too early: %q", m.Subject)
		}
		if m := a.look(after, then); m.Subject != "Sites are down: web1 does not answer" {
			t.Errorf("after %s: %q", after, m.Subject)
		}
	}
}
