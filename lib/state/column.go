package state

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding"
	"encoding/json"
	"fmt"
	"net/netip"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/queue"
)

// into passes the value of a column to a function, the zero value for NULL.
type into[T any] func(T) error

// Scan implements sql.Scanner.
func (f into[T]) Scan(value any) error {
	v, is := value.(T)
	if !is && value != nil {
		return fmt.Errorf("%T instead of %T", value, v)
	}
	return f(v)
}

// millis is t as it is stored; the zero time is 0.
func millis(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}

// asTime scans a time that millis stored.
func asTime(t *time.Time) into[int64] {
	return func(ms int64) error { *t = cluster.TimeFromMillis(ms); return nil }
}

// addr is the text of an address that may not be there.
func addr(a netip.Addr) string {
	if !a.IsValid() {
		return ""
	}
	return a.String()
}

// asAddr scans an address, with or without a port. It is not valid afterwards if there is none.
func asAddr(a encoding.TextUnmarshaler) into[string] {
	return func(text string) error { _ = a.UnmarshalText([]byte(text)); return nil }
}

func asHash(h *queue.Hash) into[[]byte] {
	return func(hash []byte) error { copy(h[:], hash); return nil }
}

func asTargets(t *queue.Targets) into[[]byte] {
	return func(encoded []byte) (err error) { *t, err = queue.DecodeTargets(encoded); return err }
}

// jsonText stores a value as JSON.
type jsonText struct{ value any }

// Value implements driver.Valuer.
func (j jsonText) Value() (driver.Value, error) {
	text, err := json.Marshal(j.value)
	return string(text), err
}

// asJSON scans JSON into the value to which v points. An empty text leaves that as it is.
func asJSON(v any) into[string] {
	return func(text string) error {
		if text == "" {
			return nil
		}
		return json.Unmarshal([]byte(text), v)
	}
}

// objects returns the rows of a query, each a key and a JSON value, by their keys.
func objects[V any](ctx context.Context, s *Store, query string) (map[string]V, error) {
	values := map[string]V{}
	return values, s.view(ctx, func(t *tx) error {
		return t.each(query, nil, func(r *sql.Rows) error {
			var key string
			var v V
			err := r.Scan(&key, asJSON(&v))
			values[key] = v
			return err
		})
	})
}

// replaceObjects replaces all rows of a table with two columns, a key and a JSON value.
func replaceObjects[V any](ctx context.Context, s *Store, table string, values map[string]V) error {
	return s.update(ctx, func(t *tx) error {
		if err := t.exec(`DELETE FROM ` + table); err != nil {
			return err
		}
		for key, v := range values {
			if err := t.exec(`INSERT INTO `+table+` VALUES (?, ?)`, key, jsonText{v}); err != nil {
				return err
			}
		}
		return nil
	})
}

// groups runs a query of two columns, and returns the values of the second for each value of the first.
func groups(t *tx, query string, args ...any) (map[string][]string, error) {
	values := map[string][]string{}
	return values, t.each(query, args, func(r *sql.Rows) error {
		var key, value string
		err := r.Scan(&key, &value)
		values[key] = append(values[key], value)
		return err
	})
}
