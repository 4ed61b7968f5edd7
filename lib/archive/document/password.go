package document

import (
	"maps"

	"iwx/lib/mail"
)

// initialHashKey is the field that gives a mailbox its first password. Unlike hash, it does not undo a later change.
const initialHashKey = "initial_hash"

// takeInitialHash gives a new mailbox the password in that field, and returns the table without it.
func (r *reader) takeInitialHash(address *mail.Address, t Table, prefix string) Table {
	value, given := t[initialHashKey]
	if !given {
		return t
	}
	rest := maps.Clone(t)
	delete(rest, initialHashKey)
	text, isText := value.(string)
	hash, err := mail.ParseHash(text)
	switch {
	case value == nil: // JSON's null counts as omitted.
	case !isText:
		r.fail(prefix+initialHashKey, "expected a string in quotes")
	case t["hash"] != nil:
		r.fail(prefix+initialHashKey, "expected either hash or %s, not both", initialHashKey)
	case err != nil:
		r.fail(prefix+initialHashKey, "%w", err)
	case address.Hash == "":
		address.Hash = hash
	}
	return rest
}
