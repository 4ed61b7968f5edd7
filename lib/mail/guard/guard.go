// Package guard makes the mail decisions that need a view of the whole cluster: whether a login attempt may proceed,
// and whether a mailbox has room. Dovecot and Postfix ask the Service on their own server. On a node, it relays the
// question to the manager's.
package guard

import (
	"cmp"
	"hash/maphash"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// The limits on password guessing, as documented in iwx-mail(8).
const (
	window   = 15 * time.Minute   // how long a wrong password counts
	trusted  = 7 * 24 * time.Hour // how long a client stays known to an account after a successful login
	maxTries = 10                 // different passwords for one account from one client
	maxDelay = 4                  // seconds; Postfix gives up on Dovecot after 10, and a failure adds 2

	// A client that fails on this many accounts, or an account that fails from this many clients, is under
	// suspicion: a client and an account that do not know each other then get a single try.
	maxSpread = 20

	maxPairs = 100_000 // in each table; about 50 MB in all
)

// pair is a client's attempt on one account. A client is an IPv4 address or an IPv6 network.
type pair struct {
	client netip.Prefix
	login  string
}

// tries are the recent passwords of a pair that were not found to be right.
type tries struct {
	passwords map[uint64]time.Time
	failed    bool // one is known to be wrong, so the pair counts toward the spread
}

// logins throttles password guessing. It counts different passwords, so a phone that keeps trying a former one locks
// nobody out. The zero value is ready to use.
type logins struct {
	mu       sync.Mutex
	seed     maphash.Seed
	tries    map[pair]*tries
	known    map[pair]time.Time
	clients  map[netip.Prefix]int // failed pairs by client
	accounts map[string]int       // and by login
	tickets  map[ticket]issued
	swept    time.Time
}

// lock locks the tables and, once a minute, drops what has expired.
func (l *logins) lock(now time.Time) {
	l.mu.Lock()
	if l.tries == nil {
		l.seed, l.tries, l.known, l.clients, l.accounts = maphash.MakeSeed(), map[pair]*tries{}, map[pair]time.Time{}, map[netip.Prefix]int{}, map[string]int{}
		l.tickets = map[ticket]issued{}
	}
	if now.Sub(l.swept).Abs() < time.Minute {
		return
	}
	l.swept = now
	maps.DeleteFunc(l.known, func(_ pair, at time.Time) bool { return now.Sub(at).Abs() > trusted })
	maps.DeleteFunc(l.tickets, func(_ ticket, t issued) bool { return now.Sub(t.at).Abs() > ticketLife })
	for p, t := range l.tries {
		maps.DeleteFunc(t.passwords, func(_ uint64, at time.Time) bool { return now.Sub(at).Abs() > window })
		if len(t.passwords) == 0 {
			l.forget(p)
		}
	}
}

func (l *logins) forget(p pair) {
	if t := l.tries[p]; t != nil && t.failed {
		decrement(l.clients, p.client)
		decrement(l.accounts, p.login)
	}
	delete(l.tries, p)
}

func decrement[K comparable](counts map[K]int, key K) {
	if counts[key]--; counts[key] == 0 {
		delete(counts, key)
	}
}

// limit returns how many different passwords a pair may try.
func (l *logins) limit(p pair) int {
	if _, known := l.known[p]; !known && (l.clients[p.client] >= maxSpread || l.accounts[p.login] >= maxSpread) {
		return 1
	}
	return maxTries
}

// attempt returns how many seconds to delay a login, or -1 to refuse it. The password counts from now on, until it is
// reported right: otherwise, parallel attempts would all pass before the first one has failed.
func (l *logins) attempt(q *Question, now time.Time) int {
	l.lock(now)
	defer l.mu.Unlock()
	p, password := q.pair(), maphash.String(l.seed, q.Password)
	t := l.tries[p]
	if t == nil {
		if len(l.tries) >= maxPairs {
			l.forget(anyKey(l.tries))
		}
		t = &tries{passwords: map[uint64]time.Time{}}
		l.tries[p] = t
	}
	limit := l.limit(p)
	if _, repeated := t.passwords[password]; !repeated {
		if len(t.passwords) >= limit {
			return -1
		}
		t.passwords[password] = now
	}
	if limit == 1 {
		return maxDelay
	}
	return min(max(len(t.passwords)-3, 0), maxDelay)
}

// report records the outcome of an attempt. It ignores a login that was not counted as an attempt by this client.
func (l *logins) report(q *Question, now time.Time) {
	l.lock(now)
	defer l.mu.Unlock()
	p, password := q.pair(), maphash.String(l.seed, q.Password)
	t := l.tries[p]
	switch {
	case t == nil:
	case !q.Success:
		if !t.failed {
			t.failed = true
			l.clients[p.client]++
			l.accounts[p.login]++
		}
	case !t.passwords[password].IsZero():
		if len(l.known) >= maxPairs {
			delete(l.known, anyKey(l.known))
		}
		l.known[p] = now
		if delete(t.passwords, password); len(t.passwords) == 0 {
			l.forget(p)
		}
	}
}

func anyKey[K comparable, V any](m map[K]V) (key K) {
	for key = range m {
		break
	}
	return key
}

// Failure describes the recent failed logins of a client to one account.
type Failure struct {
	Client    netip.Prefix `json:"client"`
	Login     string       `json:"login"`
	Passwords int          `json:"passwords"` // different ones
	Last      time.Time    `json:"last"`
	Blocked   bool         `json:"blocked"`
}

// failures lists the pairs with failed logins, oldest first.
func (l *logins) failures(now time.Time) (list []Failure) {
	l.lock(now)
	defer l.mu.Unlock()
	for p, t := range l.tries {
		if t.failed {
			last := slices.MaxFunc(slices.Collect(maps.Values(t.passwords)), time.Time.Compare)
			list = append(list, Failure{p.client, p.login, len(t.passwords), last, len(t.passwords) >= l.limit(p)})
		}
	}
	slices.SortFunc(list, func(a, b Failure) int { return cmp.Or(a.Last.Compare(b.Last), cmp.Compare(a.Login, b.Login)) })
	return list
}

// clear forgets the failures of the question's login or client, and returns how many pairs had any.
func (l *logins) clear(q *Question, now time.Time) (count int) {
	l.lock(now)
	defer l.mu.Unlock()
	for p := range l.tries {
		if p.login == q.Login || q.Client.IsValid() && p.client == q.pair().client {
			l.forget(p)
			count++
		}
	}
	return count
}
