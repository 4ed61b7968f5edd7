package archive

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"sync"

	"iwx/lib/dns"
)

// A Field is a field of Account, or of a type in it. Comparing, printing and parsing descriptions all go by these, so
// they cover a new setting without further code.
type Field struct {
	Key     string // its name in a file, such as "docroot"
	ID      string // its name in package inventory, such as "site.Settings.Docroot"
	Index   []int  // for reflect.Value.FieldByIndex
	IsParts bool   // it lists parts that have names, such as the sites
}

// IsInternal reports whether the field is bookkeeping, or only matters when its part is created from an archive.
func (f Field) IsInternal() bool {
	return slices.Contains([]string{"id", "dir", "old_home", "other_domains", "skipped", "created", "collation", "kept", "shift"}, f.Key)
}

// Fields returns the fields of Account or of a type in it, including those of embedded types.
func Fields(t reflect.Type) []Field { return allFields()[t] }

var allFields = sync.OnceValue(func() map[reflect.Type][]Field {
	all := map[reflect.Type][]Field{}
	var add func(outer, t reflect.Type, index []int)
	add = func(outer, t reflect.Type, index []int) {
		for f := range t.Fields() {
			key, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			at, inner := slices.Concat(index, f.Index), f.Type
			if f.Anonymous {
				add(outer, inner, at)
			}
			if key == "" || key == "-" {
				continue
			}
			isParts := inner.Kind() == reflect.Slice && inner.Elem().Kind() == reflect.Struct
			if all[outer] = append(all[outer], Field{key, t.String() + "." + f.Name, at, isParts}); isParts {
				inner = inner.Elem()
			}
			if inner.Kind() == reflect.Struct && all[inner] == nil {
				add(inner, inner, nil)
			}
		}
	}
	add(reflect.TypeFor[Account](), reflect.TypeFor[Account](), nil)
	return all
})

// NameOf returns the name of an element in a list of parts. That is its first field, with the type for a record set.
func NameOf(part reflect.Value) string {
	if set, is := part.Addr().Interface().(*dns.Set); is {
		return set.Name + " " + set.Type
	}
	return part.Field(0).String()
}

// ByName indexes a list of parts.
func ByName(list reflect.Value) map[string]reflect.Value {
	index := make(map[string]reflect.Value, list.Len())
	for i := range list.Len() {
		index[NameOf(list.Index(i))] = list.Index(i)
	}
	return index
}

// IsEmpty reports whether a field has its zero value. An empty list is the same as none.
func IsEmpty(v reflect.Value) bool {
	return v.IsZero() || (v.Kind() == reflect.Slice || v.Kind() == reflect.Map) && v.Len() == 0
}

// Copy returns a deep copy of the description.
func (a *Account) Copy() *Account {
	text, _ := json.Marshal(a) // Nothing in it can fail to encode or decode.
	copied := &Account{}
	_ = json.Unmarshal(text, copied)
	return copied
}
