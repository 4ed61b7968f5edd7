// Package shareduser describes the users whose homes are on a share, and their groups. It reads them from the manager's
// passwd(5), shadow(5) and group(5), and writes them to those of a node.
//
// It edits these files itself, as systemd-sysusers(8) does. The shadow tools cannot make an exact copy: they refuse some
// names that old servers have, take a password hash only as an argument, change the owners of files in a home, and
// rewrite the files once for each user.
package shareduser

import (
	"encoding/hex"
	"encoding/json"
	"slices"

	"iwx/lib/queue"
)

// The kinds of records.
const (
	User  = "user"
	Group = "group"
)

// Record is a user or a group. It has no password hash, only the keyed digest of one.
type Record struct {
	Kind    string `json:"kind"`
	Name    string `json:"name"`
	ID      uint32 `json:"id"`
	Deleted bool   `json:"deleted,omitempty"`
	Kept    bool   `json:"kept,omitempty"` // with Deleted: the nodes keep the account, but it no longer follows

	// These are a user's.
	GID      uint32 `json:"gid,omitempty"`
	Group    string `json:"group,omitempty"`   // the name of GID, if it has one
	Groups   string `json:"groups,omitempty"`  // the supplementary ones, sorted and separated by commas
	Comment  Bytes  `json:"comment,omitempty"` // old servers have Latin-1 here
	Home     Bytes  `json:"home,omitempty"`
	Shell    string `json:"shell,omitempty"`
	Password string `json:"password,omitempty"` // see Digest
	Aging    string `json:"aging,omitempty"`    // the fields of shadow(5) that follow the password
	AliasOf  string `json:"alias_of,omitempty"` // the system user whose UID it has too, such as www-data

	// These are a group's. The lists have system users, such as www-data. A node keeps the members that are in neither.
	System  bool   `json:"system,omitempty"` // it is a system group and nobody's primary one, so only its name matters
	Members string `json:"members,omitempty"`
	Removed string `json:"removed,omitempty"` // the former members
}

// Bytes is an escaped string whose JSON has the original bytes, in Base64.
type Bytes string

// MarshalJSON implements json.Marshaler.
func (b Bytes) MarshalJSON() ([]byte, error) { return json.Marshal([]byte(Unescape(string(b)))) }

// UnmarshalJSON implements json.Unmarshaler.
func (b *Bytes) UnmarshalJSON(text []byte) error {
	var decoded []byte
	err := json.Unmarshal(text, &decoded)
	*b = Bytes(Escape(string(decoded)))
	return err
}

// Key identifies a record, as in "user carl".
func (r *Record) Key() string { return r.Kind + " " + r.Name }

// Matches reports whether two records describe the same account.
func (r *Record) Matches(other Record) bool {
	if r.System {
		other.ID = r.ID
	}
	return *r == other
}

// Digest returns Record.Password for a password hash.
func Digest(key queue.DigestKey, hash string) string {
	return hex.EncodeToString(key.Of([]byte(hash))[:queue.ShortDigest])
}

// Order is the standard input of a queue entry that changes users.
type Order struct {
	Records []Record `json:"records"`

	// All, unless it is nil, has the key of every record that the manager has. The nodes delete the others.
	All []string `json:"all,omitzero"`
}

// Deletes reports whether the order may delete an account.
func (o *Order) Deletes() bool {
	return o.All != nil || slices.ContainsFunc(o.Records, func(r Record) bool { return r.Deleted })
}

// Argv returns the beginning of the command line of an order. The names of some of its records follow.
func Argv() []string { return []string{"iwx-node", "users", "apply"} }

// IsOrder reports whether a command changes shared users.
func IsOrder(c *queue.Command) bool { return len(c.Argv) >= 3 && slices.Equal(c.Argv[:3], Argv()) }

// OrderOf returns the order of an entry, or nil if it has none.
func OrderOf(r *queue.Record) *Order {
	command, err := queue.DecodeCommand(r.Body)
	if err != nil || !IsOrder(command) {
		return nil
	}
	order := &Order{}
	if json.Unmarshal(command.Stdin, order) != nil {
		return nil
	}
	return order
}

// Row is the latest record of a user or a group, with what has become of it on this server.
type Row struct {
	Record
	Seq       uint64 // the entry that has the record
	Installed uint32 // the ID under which the account follows on this server, or 0
	Created   bool   // this server did not have the account before
	Problem   string // why this server does not have it
}

// IsWaiting reports whether the problem is that a former user's processes still have the UID.
func (r *Row) IsWaiting() bool { return r.Problem != "" && r.Problem == waitingProblem(r) }

// LacksPassword reports whether the problem is that the manager has changed the password again, and not queued that.
func (r *Row) LacksPassword() bool { return r.Problem == passwordProblem(r) }
