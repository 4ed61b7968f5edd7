package cluster

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/lb/health"
	"iwx/lib/queue/attempt"
	"iwx/lib/site"
)

// Limits of a report. The manager refuses larger ones.
const (
	// MaxAttempts limits the attempts in one report: a report that is cut off is
	// sent again, and must be small.
	MaxAttempts = 16

	// MaxOutput limits the output in one report, in bytes. One attempt can have as much. The
	// status is in the same report, and takes two or three seconds then at 1 Mbit/s.
	MaxOutput = 4 * attempt.Keep

	// maxStatus limits the stored size of a node's status, in bytes. Most of it are the
	// names and errors of the profile's items.
	maxStatus = 512 << 10

	// maxFacts limits the stored size of a node's facts, in bytes: some thousand
	// addresses.
	maxFacts = 256 << 10

	maxItems = 4 * converge.MaxItems // items of the profile: the present ones, and earlier ones to take back
	maxName  = 128                   // bytes of a version, digest or identifier
)

// lastTime is later than any server's clock, in unix milliseconds. A clock that is
// wrong does not keep a node from reporting.
var lastTime = time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC).UnixMilli()

// bounds checks the values of a request, and keeps the first fault.
type bounds struct{ fault string }

func (b *bounds) refuse(format string, args ...any) {
	if b.fault == "" {
		b.fault = fmt.Sprintf(format, args...)
	}
}

// err returns the fault as a refusal, nil without one.
func (b *bounds) err() error {
	if b.fault == "" {
		return nil
	}
	return Refuse(RefusedMalformed, "install the same version of iwx on the node and the manager", "%s", b.fault)
}

// numbers checks counts and numbers of entries and epochs, which the state stores as
// signed integers.
func (b *bounds) numbers(what string, list ...uint64) {
	for _, n := range list {
		if n > math.MaxInt64 {
			b.refuse("%s %d is out of range", what, n)
		}
	}
}

// sizes checks numbers that are never negative.
func (b *bounds) sizes(what string, list ...int64) {
	for _, n := range list {
		if n < 0 {
			b.refuse("%s %d is negative", what, n)
		}
	}
}

// times checks times in unix milliseconds; 0 is none.
func (b *bounds) times(what string, list ...int64) {
	for _, at := range list {
		if at < 0 || at > lastTime {
			b.refuse("timestamp %d of %s is not between 1970 and 2200", at, what)
		}
	}
}

// names checks versions, digests and identifiers: short printable ASCII.
func (b *bounds) names(what string, list ...string) {
	for _, name := range list {
		if len(name) > maxName || strings.ContainsFunc(name, func(r rune) bool { return r < ' ' || r > '~' }) {
			b.refuse("%s %.40q is longer than %d bytes, or not printable", what, name, maxName)
		}
	}
}

// word checks a text that has to be one of the known ones.
func (b *bounds) word(what, word string, known ...string) {
	if !slices.Contains(known, word) {
		b.refuse("%s %.40q is unknown", what, word)
	}
}

// length checks the number of things in a list.
func (b *bounds) length(what string, n, most int) {
	if n > most {
		b.refuse("%d %s, the limit is %d", n, what, most)
	}
}

// texts truncates messages to attempt.MaxText, and never refuses them: their length depends on other
// programs, also on nodes of the previous version.
func (b *bounds) texts(list ...*string) {
	for _, text := range list {
		if len(*text) > attempt.MaxText {
			*text = strings.ToValidUTF8((*text)[:attempt.MaxText], "")
		}
	}
}

// check refuses an invalid report, and cuts its texts.
func (r *Report) check() error {
	var b bounds
	b.names("instance", r.Instance)
	b.length("attempts in one report", len(r.Attempts), MaxAttempts)
	output := 0
	for i := range r.Attempts[:min(len(r.Attempts), MaxAttempts)] {
		a := &r.Attempts[i]
		b.attempt(a)
		output += a.OutputSize()
	}
	b.length("bytes of output in one report", output, MaxOutput)
	b.status(&r.Status)
	if b.fault != "" {
		return b.err()
	}
	text, err := json.Marshal(r.Status)
	b.length("bytes of status", len(text), maxStatus)
	if err != nil {
		b.refuse("status: %v", err)
	}
	return b.err()
}

// attempt checks the result of one run of an entry.
func (b *bounds) attempt(a *Attempt) {
	what := fmt.Sprintf("attempt %d at entry %d", a.Attempt, a.Seq)
	b.numbers("entry", a.Epoch, a.Seq)
	if a.Epoch == 0 || a.Seq == 0 || a.Attempt == 0 || a.Attempt != int(int32(a.Attempt)) || a.Code != int(int32(a.Code)) {
		b.refuse("%s: epoch, entry, attempt or exit code %d is out of range", what, a.Code)
	}
	if a.Ended == 0 {
		b.refuse("%s has not ended", what)
	}
	b.times(what, a.Started, a.Ended)
	b.sizes("duration, time limit or output size of "+what, a.Duration, a.Limit, a.Stdout.Size, a.Stderr.Size)
	b.word("outcome", a.Outcome, OutcomeDone, OutcomeFailed, OutcomeTimeout, OutcomeUnknown, OutcomeStopped)
	// The name of a signal without SIG, or its number: signal(7).
	number, err := strconv.Atoi(a.Signal)
	if a.Signal != "" && unix.SignalNum("SIG"+a.Signal) == 0 && (err != nil || number < 1 || number > 64) {
		b.refuse("signal %.40q is unknown", a.Signal)
	}
	b.texts(&a.Error, &a.Note)
	for _, part := range [][]byte{a.Stdout.Head, a.Stdout.Tail, a.Stderr.Head, a.Stderr.Tail} {
		b.length("bytes in an output chunk", len(part), attempt.Keep)
	}
}

// status checks that the values in a node's status are within their limits, and truncates its messages. The
// first violation is in b.fault.
func (b *bounds) status(s *Status) {
	b.word("state", s.State, reportedStates...)
	b.names("version or mode", s.Version, s.Mode)
	s.Conditions = slices.DeleteFunc(s.Conditions, isForManagerToFind).Bounded()
	b.numbers("entry or epoch", s.Epoch, s.Done, s.Head, s.Running, s.WaitsAt, s.RetrySeen)
	b.times("the running entry", s.RunningSince)
	s.Beyond = 0 // only the manager sets it
	if e := s.Blocked; e != nil {
		b.numbers("blocked entry", e.Epoch, e.Seq)
		b.sizes("attempts", int64(e.Attempts))
		b.times("the blocked entry", e.FirstFailure, e.RetryAt)
		b.texts(&e.Error)
		if e.Hung != nil {
			b.times("the hung attempt", e.Hung.Since)
		}
	}
	if c := s.CaughtUp; c != nil {
		b.numbers("entries", c.Entries)
		b.sizes("silence", c.Silence)
		b.times("the reconnection", c.At)
	}
	if p := s.Profile; p != nil {
		b.profile(p)
	}
	b.length("mounts", len(s.Mounts), converge.MaxItems)
	for i := range s.Mounts {
		m := &s.Mounts[i]
		b.word("state of a mount", m.State, converge.MountOK, converge.MountHung, converge.MountMissing)
		b.times("a mount", m.Since)
		b.length("bytes in the path of a mount", len(m.Path), converge.MaxName)
		b.texts(&m.Error)
	}
	if s.Leaving != nil {
		b.texts(&s.Leaving.Waits)
	}
	b.sizes("requests of the page cache", s.Cache.Hits, s.Cache.Misses)
	if s.Sites != nil {
		r := s.Sites
		b.numbers("site check request or entry number", r.Seen, r.Done)
		b.sizes("number of sites or faults", int64(r.Sites), int64(r.More))
		b.names("digest of the sites", r.Digest, r.Access)
		b.texts(&r.Error)
		b.texts(&r.NoOwnApache)
		b.length("faults of sites", len(r.Drifts), site.MaxDrifts)
		for i := range r.Drifts {
			b.texts(&r.Drifts[i].Domain, &r.Drifts[i].Description)
		}
	}
	if m := s.Mirror; m != nil {
		b.times("the mirror", m.LastFullCopy, m.Since)
		b.sizes("interval of the mirror", m.Interval)
		b.texts(&m.Error, &m.Missed)
		if r := m.Replica; r != nil {
			b.times("the replica", r.Current)
			b.texts(&r.Error, &r.Hint, &r.Remark)
		}
		b.length("things that the standby lacks", len(m.Lacks), maxItems)
		for i := range m.Lacks {
			b.texts(&m.Lacks[i].Name, &m.Lacks[i].Detail, &m.Lacks[i].Hint)
		}
	}
	if r := s.Reboot; r != nil {
		b.texts(&r.Boot, &r.Failed, &r.Replaced)
	}
	if f := s.Failover; f != nil {
		b.names("state of failover", string(f.Decision.State), f.Tested)
		b.texts(&f.Witness, &f.Corosync.Reason, &f.Corosync.Hint, &f.Decision.Reason, &f.Decision.Hint, &f.Fence.Reason, &f.Fence.Hint)
		b.texts(&f.Decision.Cause)
	}
}

// isForManagerToFind reports whether a condition has no place in a node's list. Alerts take these kinds for the cause of
// problems on other servers, so the manager derives them from what it has checked.
func isForManagerToFind(c condition.Condition) bool {
	return slices.Contains([]string{
		condition.KindQueue, condition.KindManager, condition.KindStorage, condition.KindDatabases, condition.KindFailover,
		condition.KindPool, condition.KindSelfTest, condition.KindCheck,
	}, c.Kind)
}

// profile checks the state of a node's profile.
func (b *bounds) profile(p *converge.Status) {
	b.names("version of the profile", p.Desired, p.LastApplied)
	b.texts(&p.Error)
	b.length("items of the profile", len(p.Items), maxItems)
	for i := range p.Items {
		item := &p.Items[i]
		b.word("state of an item", item.State, converge.StateOK, converge.StateFailed, converge.StatePending, converge.StateNeedsUpgrade)
		b.length("bytes in the name of an item", len(item.Kind)+len(item.Name), converge.MaxName)
		b.names("digest", item.Digest)
		b.times("an item", item.Since)
		b.texts(&item.Error)
	}
}

// check refuses an invalid poll. The manager only compares its orders.
func (r *PollRequest) check() error {
	var b bounds
	b.names("instance, version or profile", r.Instance, r.Version, r.Profile)
	b.numbers("position", r.Position.Epoch, r.Position.Seq)
	b.sizes("protocol", int64(r.Protocol))
	return b.err()
}

// check refuses an invalid pulse, and cuts its texts. The API limits its lists.
func (r *PulseRequest) check() error {
	var b bounds
	b.names("instance", r.Instance)
	for service, why := range r.Pulse.Broken {
		b.names("service", service)
		b.texts(&why)
		r.Pulse.Broken[service] = why
	}
	b.length("busy sites", len(r.Pulse.Busy), 1000)
	if t := r.Pulse.SelfTest; t != nil {
		b.length("steps of the self-test", len(t.Steps), health.MaxSteps)
		b.length("PHP versions", len(t.Extensions), health.MaxSteps)
		b.length("sites", len(t.Sites), health.MaxSites)
		for i := range t.Steps {
			b.names("part", t.Steps[i].Part)
			b.texts(&t.Steps[i].Error)
		}
		for version, names := range t.Extensions {
			b.length("PHP extensions", len(names), 1000)
			b.names("PHP version or extension", append([]string{version}, names...)...)
		}
		for i := range t.Sites {
			b.texts(&t.Sites[i].Domain)
		}
	}
	return b.err()
}

// MaxTraffic limits the list of a TrafficRequest.
const MaxTraffic = 4000

// check refuses invalid counts.
func (r *TrafficRequest) check() error {
	var b bounds
	b.names("instance or counter", r.Instance, r.Counter)
	b.length("counts of requests", len(r.Traffic), MaxTraffic)
	for _, t := range r.Traffic {
		if _, err := time.Parse(time.DateOnly, t.Day); err != nil {
			b.refuse("request counts for %.20q, which is not a date", t.Day)
		}
		b.length("bytes in the name of a site", len(t.Domain), 253)
		b.sizes("request or byte count", t.Requests, t.Bytes)
	}
	return b.err()
}

// check refuses an invalid page of the log. Its signature shows whether it is of
// this log.
func (r *TailRequest) check() error {
	var b bounds
	b.names("instance", r.Instance)
	for i := range r.Page {
		b.numbers("position", r.Page[i].Epoch, r.Page[i].Seq)
	}
	return b.err()
}
