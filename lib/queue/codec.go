package queue

import (
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"iwx/lib/sys/fault"
)

// ErrNewer is in the chain of a decoding error when the bytes were written by
// a newer version of iwx: the node that meets them needs an upgrade.
var ErrNewer = errors.New("written by a newer version of iwx")

// errMalformed is in the chain of a decoding error for bytes that no version
// writes.
var errMalformed = errors.New("malformed")

// bodyVersion is the first byte of every body and of encoded targets.
const bodyVersion = 1

// field is a field of a body: its tag, and a pointer to its value. Each type lists its fields in the
// order in which they are encoded.
type field struct {
	tag   uint64
	value any
}

// roomForRest is what encode leaves free after a large field, so that the small ones behind it cause no copy of the body.
const roomForRest = 512

// encode returns a body. Its fields are (tag, length, bytes), so that a reader can tell an unknown
// field from a truncated one. Empty texts, numbers that are 0, false flags and nil bytes are left out; empty
// elements of a list and empty bytes are not.
func encode(fields []field) []byte {
	body := []byte{bodyVersion}
	for _, f := range fields {
		add := func(value []byte) {
			body = slices.Grow(body, len(value)+min(len(value), roomForRest))
			body = binary.AppendUvarint(body, f.tag)
			body = binary.AppendUvarint(body, uint64(len(value)))
			body = append(body, value...)
		}
		switch v := f.value.(type) {
		case *string:
			if *v != "" {
				add([]byte(*v))
			}
		case *[]string:
			for _, text := range *v {
				add([]byte(text))
			}
		case *[]byte:
			if *v != nil {
				add(*v)
			}
		case *[][]byte:
			for _, part := range *v {
				add(part)
			}
		case *[]uint64:
			for _, number := range *v {
				add(binary.AppendUvarint(nil, number))
			}
		case *Hash:
			add(v[:])
		case *[]TableChange:
			for i := range *v {
				add(encode((*v)[i].fields()))
			}
		case *[][]any:
			for _, row := range *v {
				add(AppendValues(nil, row))
			}
		default:
			switch number := reflect.ValueOf(v).Elem(); {
			case number.IsZero():
			case number.CanUint():
				add(binary.AppendUvarint(nil, number.Uint()))
			case number.CanInt():
				add(binary.AppendUvarint(nil, uint64(number.Int())))
			default: // true
				add([]byte{1})
			}
		}
	}
	return body
}

// decode sets the fields from a body that encode returned. what names the body in errors. Fields of bytes can be
// megabytes long, so they share their memory with the body.
func decode(what string, body []byte, fields []field) error {
	if len(body) == 0 {
		return fmt.Errorf("%w: empty", errMalformed)
	}
	if body[0] != bodyVersion {
		return fmt.Errorf("encoding version %d: %w", body[0], ErrNewer)
	}
	for rest := body[1:]; len(rest) > 0; {
		tag, n := binary.Uvarint(rest)
		if n <= 0 {
			return fmt.Errorf("%w: field tag", errMalformed)
		}
		size, m := binary.Uvarint(rest[n:])
		if m <= 0 || size > uint64(len(rest)-n-m) {
			return fmt.Errorf("%w: field %d is truncated", errMalformed, tag)
		}
		value := rest[n+m : n+m+int(size)]
		rest = rest[n+m+int(size):]

		// Ignoring a field of a later version could change what a command does, so the node waits for
		// its upgrade.
		err := ErrNewer
		if i := slices.IndexFunc(fields, func(f field) bool { return f.tag == tag }); i >= 0 {
			err = fields[i].set(value)
		}
		if err != nil {
			return fmt.Errorf("%s has field %d: %w", what, tag, err)
		}
	}
	return nil
}

// set decodes value into the variable that the field points to; for a list, it appends one element. It
// returns ErrNewer for an unsigned number that overflows the variable.
func (f field) set(value []byte) (err error) {
	switch to := f.value.(type) {
	case *string:
		*to = string(value)
	case *[]string:
		*to = append(*to, string(value))
	case *[]byte:
		*to = slices.Clip(value)
	case *[][]byte:
		*to = append(*to, slices.Clip(value))
	case *[]uint64:
		var number uint64
		err = field{value: &number}.set(value)
		*to = append(*to, number)
	case *Hash:
		if copy(to[:], value) != len(to) {
			err = errMalformed
		}
	case *[]TableChange:
		var t TableChange
		err = t.decode(value)
		*to = append(*to, t)
	case *[][]any:
		var row []any
		row, err = readValues(value)
		*to = append(*to, row)
	default:
		n, size := binary.Uvarint(value)
		switch number := reflect.ValueOf(to).Elem(); {
		case size <= 0 || size != len(value):
			err = errMalformed
		case number.Kind() == reflect.Bool:
			number.SetBool(n == 1)
		case number.CanInt():
			number.SetInt(int64(n))
		case number.OverflowUint(n):
			err = ErrNewer
		default:
			number.SetUint(n)
		}
	}
	return err
}

// fields returns the fields of a command. The caller supplies umask, timeout and queuedAt, because their
// encoded form differs from that in Command.
func (c *Command) fields(umask, timeout, queuedAt *uint64) []field {
	return []field{
		{1, &c.Argv}, {2, &c.Env}, {3, &c.Dir}, {4, &c.User}, {5, umask}, {6, &c.Stdin},
		{7, timeout}, {8, &c.Rerun}, {9, &c.Sensitive}, {10, queuedAt}, {11, &c.QueuedBy},
	}
}

// Encode returns the body of a command: the bytes that are hashed, stored and
// shipped. It fails when the result is over MaxBody.
func (c *Command) Encode() ([]byte, error) {
	body := c.encode()
	if len(body) > MaxBody {
		return nil, fault.Hint(
			fault.New(fault.Usage, "the command and its standard input total %d bytes; the limit is %d", len(body), MaxBody),
			"put the data on the shared storage and queue a command that reads it from there")
	}
	return body, nil
}

func (c *Command) encode() []byte {
	umask := uint64(c.Umask) + 1 // so that umask 0 is not "absent"
	timeout, queuedAt := uint64(c.Timeout/time.Millisecond), uint64(c.QueuedAt.UnixMilli())
	return encode(c.fields(&umask, &timeout, &queuedAt))
}

// DecodeCommand reads what Encode wrote. An error wraps ErrNewer when a later
// version of iwx wrote it. The standard input is a part of body, not a copy.
func DecodeCommand(body []byte) (*Command, error) {
	c := &Command{}
	umask, timeout, queuedAt := uint64(1), uint64(0), uint64(0)
	err := decode("a command", body, c.fields(&umask, &timeout, &queuedAt))
	switch {
	case err != nil:
	case len(c.Argv) == 0:
		err = fmt.Errorf("%w: the entry has no command", errMalformed)
	case umask == 0 || umask > 0o1000:
		err = fmt.Errorf("%w: umask", errMalformed)
	case timeout > uint64(maxTimeout/time.Millisecond):
		err = fmt.Errorf("%w: timeout", errMalformed)
	}
	if err != nil {
		return nil, fmt.Errorf("command: %w", err)
	}
	c.Umask, c.Timeout = uint32(umask-1), time.Duration(timeout)*time.Millisecond
	if queuedAt != 0 {
		c.QueuedAt = time.UnixMilli(int64(queuedAt))
	}
	return c, nil
}

func (t *Targets) fields() []field { return []field{{1, &t.Scope}, {2, &t.Nodes}, {3, &t.Rolling}} }

// Encode returns the hashed form of the targets.
func (t Targets) Encode() []byte { return encode(t.fields()) }

// DecodeTargets reads what Targets.Encode wrote.
func DecodeTargets(data []byte) (Targets, error) {
	var t Targets
	err := decode("an entry's targets", data, t.fields())
	if err == nil && t.Scope > ScopeNodes {
		err = fmt.Errorf("scope %d: %w", t.Scope, ErrNewer)
	}
	if err != nil {
		return Targets{}, fmt.Errorf("targets: %w", err)
	}
	return t, nil
}

func (v *Void) fields() []field {
	return []field{{1, &v.Seq}, {2, (*string)(&v.Disposition)}, {3, &v.Who}, {4, &v.Reason}, {5, &v.At}}
}

// Encode returns the body of a void record.
func (v *Void) Encode() []byte { return encode(v.fields()) }

// DecodeVoid reads what Void.Encode wrote.
func DecodeVoid(body []byte) (*Void, error) {
	v := &Void{}
	err := decode("a void record", body, v.fields())
	if err == nil && v.Seq == 0 {
		err = fmt.Errorf("%w: the void record does not name an entry", errMalformed)
	}
	if err != nil {
		return nil, fmt.Errorf("void: %w", err)
	}
	return v, nil
}

func (e *Epoch) fields() []field {
	return []field{{1, &e.Parent.Epoch}, {2, &e.Parent.Seq}, {3, &e.Parent.Hash}, {4, &e.Reason}, {5, &e.At}}
}

// Encode returns the body of an epoch record.
func (e *Epoch) Encode() []byte { return encode(e.fields()) }

// DecodeEpoch reads what Epoch.Encode wrote.
func DecodeEpoch(body []byte) (*Epoch, error) {
	p := &Epoch{}
	if err := decode("an epoch record", body, p.fields()); err != nil {
		return nil, fmt.Errorf("epoch: %w", err)
	}
	return p, nil
}
