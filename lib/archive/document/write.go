package document

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"unicode"
	"unicode/utf16"

	"iwx/lib/archive"
	"iwx/lib/dns"
	"iwx/lib/inventory"
	"iwx/lib/mail"
	"iwx/lib/sys/lists"
)

// A Style says how Format writes a file.
type Style struct {
	List       bool // write a list of accounts; otherwise there must be exactly one
	JSON       bool
	NoDefaults bool // omit the fields that have their default values
}

// Format returns a file with the accounts.
func Format(accounts []*archive.Account, style Style) []byte {
	tables := []entries{}
	for _, a := range accounts {
		table := entriesOf(reflect.ValueOf(a.ForFile()).Elem())
		if style.NoDefaults {
			table = table.withoutDefaults(true)
		}
		tables = append(tables, table)
	}
	top := entries{{listKey, tables}}
	if !style.List {
		top = tables[0]
	}
	var b bytes.Buffer
	if style.JSON {
		_ = json.Indent(&b, []byte(inline(top, true)+"\n"), "", "  ") // The text is valid.
	} else {
		top.writeTOML(&b, "")
	}
	return bytes.TrimLeft(b.Bytes(), "\n")
}

// entries are a table whose keys keep their order.
type entries []entry

type entry struct {
	key   string
	value any
}

// entriesOf includes empty settings, so that applying the file resets them. It omits empty secrets, and suspensions
// that are not in force: an older file must not resume what has been suspended since.
func entriesOf(v reflect.Value) (t entries) {
	address, _ := v.Addr().Interface().(*mail.Address)
	for _, f := range archive.Fields(v.Type()) {
		field := v.FieldByIndex(f.Index)
		optional := !inventory.Carries(inventory.Dump, f.ID) || strings.HasSuffix(f.Key, "suspended") ||
			address != nil && (address.IsAlias() || f.Key == "to")
		switch {
		case f.IsInternal(), optional && archive.IsEmpty(field):
		case f.IsParts:
			parts := make([]entries, field.Len())
			for i := range parts {
				parts[i] = entriesOf(field.Index(i))
			}
			t = append(t, entry{f.Key, parts})
		case field.Kind() == reflect.Struct:
			t = append(t, entry{f.Key, entriesOf(field)})
		default:
			t = append(t, entry{f.Key, field.Interface()})
		}
	}
	return t
}

// withoutDefaults returns the entries that differ from the defaults. isFirst says whether t is the first of its list.
func (t entries) withoutDefaults(isFirst bool) entries {
	var kept entries
	for _, e := range t {
		switch value := e.value.(type) {
		case entries:
			e.value = value.withoutDefaults(true)
		case []entries:
			parts := make([]entries, len(value))
			for i, part := range value {
				parts[i] = part.withoutDefaults(i == 0)
			}
			e.value = parts
		}
		if !e.isDefault(isFirst) {
			kept = append(kept, e)
		}
	}
	return kept
}

func (e entry) isDefault(inFirst bool) bool {
	switch e.key {
	case "template":
		return e.value == "default"
	case "ttl":
		return fmt.Sprint(e.value) == fmt.Sprint(dns.DefaultTTL)
	case "docroot": // Further sites get a directory of their own by default.
		return e.value == "" && inFirst
	}
	return archive.IsEmpty(reflect.ValueOf(e.value))
}

func (t entries) writeTOML(b *bytes.Buffer, prefix string) {
	for _, e := range t {
		if parts, _ := e.value.([]entries); len(parts) == 0 {
			fmt.Fprintf(b, "%s = %s\n", e.key, inline(e.value, false))
		}
	}
	for _, e := range t {
		parts, _ := e.value.([]entries)
		for _, part := range parts {
			fmt.Fprintf(b, "\n[[%s%s]]\n", prefix, e.key)
			part.writeTOML(b, prefix+e.key+".")
		}
	}
}

// inline returns a value in JSON or TOML. No key needs quotes in TOML, not even the name of a database.
func inline(value any, asJSON bool) string {
	switch value := value.(type) {
	case string:
		if !asJSON && strings.Contains(value, "\n") {
			return `"""` + "\n" + lists.Join(strings.Split(value, "\n"), "\n", func(line string) string { return escape(line, false) }) + `"""`
		}
		return `"` + escape(value, asJSON) + `"`
	case []string:
		return "[" + lists.Join(value, ", ", func(text string) string { return inline(text, asJSON) }) + "]"
	case []entries:
		return "[" + lists.Join(value, ", ", func(t entries) string { return inline(t, asJSON) }) + "]"
	case map[string]string:
		return inline(entries(lists.Map(slices.Sorted(maps.Keys(value)), func(key string) entry { return entry{key, value[key]} })), asJSON)
	case entries:
		return "{" + lists.Join(value, ", ", func(e entry) string {
			if asJSON {
				return inline(e.key, true) + ": " + inline(e.value, true)
			}
			return e.key + " = " + inline(e.value, false)
		}) + "}"
	}
	return fmt.Sprint(value)
}

// escape covers all that a terminal might act on.
func escape(text string, asJSON bool) string {
	var b strings.Builder
	for _, r := range text {
		if i := strings.IndexRune("\"\\\n\t", r); i >= 0 {
			b.WriteString(`\` + `"\nt`[i:i+1])
		} else if unicode.IsPrint(r) {
			b.WriteRune(r)
		} else if r <= 0xffff {
			fmt.Fprintf(&b, `\u%04x`, r)
		} else if high, low := utf16.EncodeRune(r); asJSON {
			fmt.Fprintf(&b, `\u%04x\u%04x`, high, low)
		} else {
			fmt.Fprintf(&b, `\U%08x`, r)
		}
	}
	return b.String()
}
