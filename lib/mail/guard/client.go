package guard

import (
	"crypto/subtle"
	"hash/maphash"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Two kinds of programs log in on behalf of a client: a node's Dovecot, and webmail. Both share their address with the
// sites on their server, so each has to prove what it says about the client.

// WebmailField is the field of the IMAP command ID (RFC 2971) in which webmail sends "KEY ADDRESS".
const WebmailField = "iwx-client"

// webmailClient returns the address of the webmail user behind a login, if the question has the right key.
func (q *Question) webmailClient(key string) (client netip.Addr, found bool) {
	words := strings.FieldsFunc(q.ID, func(r rune) bool { return r == ' ' || r == '"' })
	i := slices.Index(words, WebmailField)
	if i < 0 || i+2 >= len(words) || key == "" || subtle.ConstantTimeCompare([]byte(words[i+1]), []byte(key)) != 1 {
		return client, false
	}
	client, err := netip.ParseAddr(words[i+2])
	return client.WithZone(""), err == nil
}

// isProxied reports whether Dovecot has the client's address only from a program on a node. The ports for the PROXY
// protocol are different: only a balancer can connect there.
func (q *Question) isProxied(isNode func(netip.Addr) bool) bool {
	const firstProxyPort = 10000
	port, _ := strconv.Atoi(q.Port)
	return q.Peer != q.Client && port < firstProxyPort && isNode != nil && isNode(q.Peer.Unmap())
}

// ticket identifies a login that a node was allowed to check. Its Dovecot then repeats it at the manager.
type ticket struct {
	pair
	password uint64
}

// issued counts the unused copies of a ticket.
type issued struct {
	count int
	at    time.Time
}

// ticketLife covers the longest delay, and the node's connection to the manager.
const ticketLife = 30 * time.Second

// issue records that a node has been allowed to check a login.
func (l *logins) issue(q *Question, now time.Time) {
	l.lock(now)
	defer l.mu.Unlock()
	t := ticket{q.pair(), maphash.String(l.seed, q.Password)}
	if len(l.tickets) >= maxPairs {
		delete(l.tickets, anyKey(l.tickets))
	}
	l.tickets[t] = issued{l.tickets[t].count + 1, now}
}

// redeem reports whether a node has just been allowed to check this very login, and uses up its ticket.
func (l *logins) redeem(q *Question, now time.Time) bool {
	l.lock(now)
	defer l.mu.Unlock()
	t := ticket{q.pair(), maphash.String(l.seed, q.Password)}
	left, found := l.tickets[t]
	if left.count--; left.count > 0 {
		l.tickets[t] = left
	} else {
		delete(l.tickets, t)
	}
	return found && now.Sub(left.at).Abs() <= ticketLife
}

// judge handles a question of the kind Allow or Report, and returns the verdict of logins.attempt.
func (s *Service) judge(q *Question, now time.Time) (verdict int) {
	counted, proxied := *q, q.isProxied(s.IsNode)
	if proxied {
		if q.Kind == Allow && s.logins.redeem(q, now) {
			return 0 // the node has counted it
		}
		counted.Client = q.Peer
	}
	if s.WebmailKey != nil {
		if client, found := q.webmailClient(s.WebmailKey()); found {
			counted.Client = client
		}
	}
	if q.Kind == Report {
		s.logins.report(&counted, now)
		return 0
	}
	if verdict = s.logins.attempt(&counted, now); verdict >= 0 && q.FromNode {
		s.logins.issue(q, now)
	}
	return verdict
}
