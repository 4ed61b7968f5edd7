// Package queue is the command queue's log: what an entry is, how its bytes
// are encoded, hashed and chained, and which nodes it is for.
//
// It holds types and rules alone: no SQL, no network, no clock. The log is
// append only. Its records are numbered from 1 without gaps, each one hashed
// together with the hash of the one before, and the head is signed with the
// manager's log key (package pki), so that a node can verify what it is about
// to run without trusting the connection that brought it.
package queue

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Limits of the log. A body that is larger is refused when it is queued.
const (
	MaxBody = 8 << 20 // bytes of one encoded command, standard input included
	MaxPage = 1 << 20 // bytes of bodies in one page, unless one entry is larger
)

// Hash is a SHA-256 sum.
type Hash [32]byte

// String returns the hash in hexadecimal.
func (h Hash) String() string { return hex.EncodeToString(h[:]) }

// Short returns the first 12 hexadecimal digits, for people.
func (h Hash) Short() string { return hex.EncodeToString(h[:6]) }

// Position is a place in the log: the number of a record, the epoch in which
// it was written, and its hash. The zero Position is the start of the log.
type Position struct {
	Epoch uint64
	Seq   uint64
	Hash  Hash
}

// OpID names an entry for good: numbers that were given before a restore keep
// the epoch they had, so an OpID is never used twice.
type OpID struct {
	Epoch uint64
	Seq   uint64
}

// After reports whether the entry is later than another. That also holds for entries that a restore has discarded.
func (o OpID) After(other OpID) bool {
	return o.Epoch > other.Epoch || o.Epoch == other.Epoch && o.Seq > other.Seq
}

// String returns "EPOCH:SEQ", the form in IWX_OP_ID.
func (o OpID) String() string {
	return strconv.FormatUint(o.Epoch, 10) + ":" + strconv.FormatUint(o.Seq, 10)
}

// ParseOpID reads the form that String writes.
func ParseOpID(s string) (OpID, error) {
	epoch, seq, found := strings.Cut(s, ":")
	e, err1 := strconv.ParseUint(epoch, 10, 64)
	n, err2 := strconv.ParseUint(seq, 10, 64)
	if !found || err1 != nil || err2 != nil || n == 0 {
		return OpID{}, fault.New(fault.Usage, "op id %q is not EPOCH:SEQ", s)
	}
	return OpID{Epoch: e, Seq: n}, nil
}

// Kind says what a record is.
type Kind uint8

// The kinds of record. Numbers are part of the hashed encoding.
const (
	KindCommand Kind = 1 // a Command to replay
	KindVoid    Kind = 2 // a Void: an earlier record is not to be replayed
	KindEpoch   Kind = 3 // a restore: the first record of a higher epoch
)

// String returns the word for the kind.
func (k Kind) String() string {
	switch k {
	case KindCommand:
		return "command"
	case KindVoid:
		return "void"
	case KindEpoch:
		return "epoch"
	}
	return fmt.Sprintf("kind %d", uint8(k))
}

// Known reports whether this version of iwx knows what the kind means. A node
// halts at a record of an unknown kind until it is upgraded.
func (k Kind) Known() bool { return k >= KindCommand && k <= KindEpoch }

// Scope says how the nodes of an entry are named.
type Scope uint8

// The scopes. Numbers are part of the hashed encoding.
const (
	ScopeMembers  Scope = 1 // every node whose start is at or before the entry
	ScopeBaseline Scope = 2 // those, and every node that joins later
	ScopeNodes    Scope = 3 // the nodes that are listed
)

// Targets are the nodes that an entry is for. They never change once the entry
// is written.
type Targets struct {
	Scope   Scope
	Nodes   []string // node ids, sorted, with ScopeNodes only
	Rolling uint16   // how many nodes at a time; 0: all at once
}

// Members returns the targets of an ordinary entry.
func Members() Targets { return Targets{Scope: ScopeMembers} }

// Nodes returns targets that are the listed node ids.
func Nodes(ids ...string) Targets { return Targets{Scope: ScopeNodes, Nodes: lists.Unique(ids)} }

// Include reports whether the entry numbered seq is for the node whose first
// own entry is start.
func (t Targets) Include(node string, start, seq uint64) bool {
	switch t.Scope {
	case ScopeMembers:
		return start <= seq
	case ScopeBaseline:
		return true
	case ScopeNodes:
		_, found := slices.BinarySearch(t.Nodes, node)
		return found
	}
	return false
}

// Predate reports whether the record numbered seq names nodes, and is older than the first own entry of one of them. It
// was then meant for an earlier installation of that server.
func (t Targets) Predate(start, seq uint64) bool { return t.Scope == ScopeNodes && seq < start }

// Cover reports whether an entry with these targets reaches every node that an earlier entry with those does.
func (t Targets) Cover(earlier Targets) bool {
	if t.Scope != ScopeNodes {
		return t.Scope == ScopeBaseline || earlier.Scope != ScopeBaseline
	}
	return earlier.Scope == ScopeNodes && !slices.ContainsFunc(earlier.Nodes, func(id string) bool { return !t.Include(id, 0, 0) })
}

// Record is one numbered place in the log.
type Record struct {
	OpID
	Kind    Kind
	Targets []byte // encoded Targets, as hashed
	Digest  Hash   // SHA-256 of the body
	Hash    Hash   // over all of the above and the record before
	Body    []byte // nil when withheld from this node, or erased
	Erased  bool   // the body is gone: it was sensitive, and everyone has it
	Stub    []byte // of an erased command: who queued it and when, by Command.Stub
	Done    bool   // in a page for a former manager: it has dealt with this entry before it rejoined
}

// Position returns the record's place.
func (r *Record) Position() Position {
	return Position{Epoch: r.Epoch, Seq: r.Seq, Hash: r.Hash}
}

// IsSensitive reports whether the record still holds the text of a sensitive command.
func (r *Record) IsSensitive() bool {
	if r.Kind != KindCommand || r.Body == nil {
		return false
	}
	c, err := DecodeCommand(r.Body)
	return err == nil && c.Sensitive
}

// Disposition is the decision of a void record about the entry that it names.
type Disposition string

// The dispositions.
const (
	Skipped   Disposition = "skipped"   // an operator let a node pass it by
	Cancelled Disposition = "cancelled" // no node that has not run it will
	Completed Disposition = "done"      // an operator says that it did take effect
)

// Void is the body of a KindVoid record. Nodes apply it on receipt, ahead of
// what they are replaying; a node that had already replayed the entry keeps
// its own outcome. The record's targets are the nodes concerned.
type Void struct {
	Seq         uint64
	Disposition Disposition
	Who         string // the operator, as "user" or "user@tty"
	Reason      string // free text, may be empty
	At          int64  // unix milliseconds
}

// Epoch is the body of a KindEpoch record: which state of the log the restored
// manager went on from, and why.
type Epoch struct {
	Parent Position
	Reason string
	At     int64 // unix milliseconds
}

// chainDomain keeps the chain's hashes apart from any other use of SHA-256.
const chainDomain = "iwx log record v1"

// Next returns the record that follows head, with its digest and hash. body is
// kept, not copied.
func Next(head Position, epoch uint64, kind Kind, targets Targets, body []byte) Record {
	r := Record{
		OpID:    OpID{Epoch: epoch, Seq: head.Seq + 1},
		Kind:    kind,
		Targets: targets.Encode(),
		Digest:  sha256.Sum256(body),
		Body:    body,
	}
	r.Hash = r.chain(head.Hash)
	return r
}

// chain computes h(n) from h(n-1):
// SHA-256(domain, epoch, n, h(n-1), kind, targets, SHA-256(body)), each field
// preceded by its length.
func (r *Record) chain(prev Hash) Hash {
	buf := make([]byte, 0, 256)
	field := func(b []byte) {
		buf = binary.BigEndian.AppendUint32(buf, uint32(len(b)))
		buf = append(buf, b...)
	}
	field([]byte(chainDomain))
	field(binary.BigEndian.AppendUint64(nil, r.Epoch))
	field(binary.BigEndian.AppendUint64(nil, r.Seq))
	field(prev[:])
	field([]byte{byte(r.Kind)})
	field(r.Targets)
	field(r.Digest[:])
	return sha256.Sum256(buf)
}

// Page is a run of records that follow one another, as the manager ships it.
type Page struct {
	Records []Record
	Sig     []byte // the log key's signature over the last record's position
	More    bool   // the log goes on after this page
}

// Verify checks that the page's records follow head: numbers without a gap, an
// epoch that rises only with an epoch record, every hash, and every body that
// is there. The signature is checked by the caller, which has the key.
func (p *Page) Verify(head Position) error {
	for i := range p.Records {
		r := &p.Records[i]
		var wrong error
		switch {
		case r.Seq != head.Seq+1:
			wrong = fmt.Errorf("it does not follow entry %d", head.Seq)
		case r.Epoch < head.Epoch:
			wrong = fmt.Errorf("its epoch %d is lower than %d", r.Epoch, head.Epoch)
		case r.Epoch > head.Epoch && head.Seq > 0 && r.Kind != KindEpoch:
			wrong = fmt.Errorf("epoch %d begins without an epoch record", r.Epoch)
		case r.chain(head.Hash) != r.Hash:
			wrong = fmt.Errorf("its hash does not follow from entry %d", head.Seq)
		case r.Body != nil && sha256.Sum256(r.Body) != r.Digest:
			wrong = errors.New("its contents do not match the signature")
		}
		if wrong != nil {
			return fault.New(fault.Failed, "entry %d: %w", r.Seq, wrong)
		}
		head = r.Position()
	}
	return nil
}
