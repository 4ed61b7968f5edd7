// Package converge applies the node profile to a server. The profile lists what the cluster
// itself needs of the server, such as mounts, exports and addresses, as items.
//
// It is level triggered, unlike the command queue: only the document that was received last
// counts, and converging again changes nothing. For each kind of item there is an Applier,
// in the package of its field. The idea is that of promise theory (M. Burgess,
// "Configurable immunity", 2004): compute the difference, correct it, report it.
package converge

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"iwx/lib/sys/fault"
)

// Limits of a document, so that the answer with it stays small.
const (
	MaxItems = 256
	MaxSize  = 2 << 20 // bytes, as JSON; only bans take that much
	MaxName  = 4096    // bytes of an item's kind and name: PATH_MAX, limits.h(0P)
)

// None is the version that a node reports before it has received a document.
const None = "none"

// Item is one thing that the cluster needs of a server. Its name is unique
// within its kind: a mount's is the mount point, "/srv/iwx".
type Item struct {
	Kind string          `json:"kind"`
	Name string          `json:"name"`
	Spec json.RawMessage `json:"spec,omitempty"` // the kind's own
}

// String returns the item for sentences: "mount /srv/iwx".
func (i Item) String() string { return i.Kind + " " + i.Name }

// Make returns an item with a spec, which is marshalled to JSON.
func Make(kind, name string, spec any) (Item, error) {
	data, err := json.Marshal(spec)
	if err != nil {
		return Item{}, fmt.Errorf("%s %s: %w", kind, name, err)
	}
	return Item{Kind: kind, Name: name, Spec: data}, nil
}

// Decode unmarshals the item's spec into one of its kind. Fields that are not
// known are an error: a newer iwx may mean something by them.
func (i Item) Decode(spec any) error {
	d := json.NewDecoder(strings.NewReader(string(i.Spec)))
	d.DisallowUnknownFields()
	if err := d.Decode(spec); err != nil {
		return fault.Hint(fmt.Errorf("%s: cannot parse its specification: %w", i, err), "install the manager's version of iwx here")
	}
	return nil
}

// SpecOf decodes the first valid item of a kind. It returns the zero value if there is none.
func SpecOf[T any](items []Item, kind string) (none T) {
	for _, item := range items {
		var spec T
		if item.Kind == kind && item.Decode(&spec) == nil {
			return spec
		}
	}
	return none
}

// same reports whether both are the same item, maybe with another spec.
func (i Item) same(other Item) bool { return i.Kind == other.Kind && i.Name == other.Name }

// equal reports whether the items are the same, with the same spec.
func (i Item) equal(other Item) bool { return i.same(other) && string(i.Spec) == string(other.Spec) }

// Digest returns a digest of the item's kind, name and spec, 12 hexadecimal digits. It
// is the same on the server that receives the item, also where that does not know all
// of a newer author's fields.
func (i Item) Digest() string {
	data, err := json.Marshal([]any{i.Kind, i.Name, i.Spec})
	if err != nil {
		return "" // Document.Check fails, and such an item is not sent
	}
	return digest(data)
}

// digest returns the first 12 hexadecimal digits of the SHA-256.
func digest(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])[:12]
}

// Document holds all that the cluster needs of one server. Items are applied in order and
// taken back in reverse.
type Document struct {
	Items []Item `json:"items"`
}

// Version returns a digest of the document's JSON, 12 hexadecimal digits. A restored manager,
// which would have lost a counter, still gives different documents different versions.
func (d Document) Version() string {
	data, err := d.encode()
	if err != nil {
		return "" // Document.Check fails, and such a document is not sent
	}
	return digest(data)
}

// encode returns the document's JSON, without space between tokens.
func (d Document) encode() ([]byte, error) {
	if d.Items == nil {
		d.Items = []Item{}
	}
	return json.Marshal(d)
}

// Check fails if an item lacks a kind or a name, is there twice or has an invalid spec, or if the document
// exceeds a limit. The error lists all faults.
func (d Document) Check() error {
	var faults []error
	seen := map[string]bool{}
	for _, item := range d.Items {
		switch {
		case item.Kind == "" || item.Name == "":
			faults = append(faults, fmt.Errorf("profile: item %q has no kind or no name", item))
		case len(item.Kind)+len(item.Name) > MaxName:
			faults = append(faults, fmt.Errorf("profile: the name of %.40s… is longer than %d bytes", item, MaxName))
		case seen[item.String()]:
			faults = append(faults, fmt.Errorf("profile: %s is listed twice", item))
		case len(item.Spec) > 0 && !json.Valid(item.Spec):
			faults = append(faults, fmt.Errorf("profile: the specification of %s is not valid JSON", item))
		}
		seen[item.String()] = true
	}
	if data, err := d.encode(); err == nil && len(data) > MaxSize {
		faults = append(faults, fmt.Errorf("profile: it is %d bytes long; the limit is %d", len(data), MaxSize))
	}
	if len(d.Items) > MaxItems {
		faults = append(faults, fmt.Errorf("profile: it has %d items; the limit is %d", len(d.Items), MaxItems))
	}
	return errors.Join(faults...)
}

// Revision is a document with the version that its author gave it. It is sent and stored in
// this form: a server that does not know all fields of a newer author would compute another
// version.
type Revision struct {
	Version string `json:"version"`
	Document
}

// Revision returns the document with its version.
func (d Document) Revision() Revision { return Revision{Version: d.Version(), Document: d} }
