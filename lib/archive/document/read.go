// Package document reads and writes the files of iwx-account apply and dump: descriptions of accounts in TOML or JSON.
// Unlike the description in an archive, a document can be partial, and what it omits stays as it is.
package document

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"iwx/lib/archive"
	"iwx/lib/dns"
	"iwx/lib/mail"
	"iwx/lib/site"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// MaxSize limits a file, in bytes.
const MaxSize = 32 << 20

// listKey is the only key of a file with several accounts.
const listKey = "accounts"

// A Table is a TOML table or a JSON object.
type Table = map[string]any

// A Document describes one account.
type Document struct {
	User   string
	Source string // the file's name for messages, with the user if the file has several accounts
	table  Table
}

// Parse returns the accounts in a file. The text has passed through input.Text, and is JSON if it begins with a brace.
func Parse(name string, text []byte) (list []*Document, err error) {
	top, err := decode(text)
	if err != nil {
		return nil, invalid(name, err)
	}
	tables, several := asList(top[listKey])
	if !several {
		tables = []any{top}
	} else if len(top) > 1 {
		return nil, invalid(name, fmt.Errorf("%s: a file with this list cannot have other fields beside it", listKey))
	}
	for i, value := range tables {
		d := &Document{Source: name}
		d.table, _ = value.(Table)
		if d.User, _ = d.table["user"].(string); several {
			d.Source = fmt.Sprintf("%s: %s[%d]", name, listKey, i+1)
		}
		if d.User == "" {
			return nil, invalid(d.Source, errors.New(`user: expected the account's name, as in user = "ann"`))
		}
		if err := site.CheckUser(d.User); err != nil {
			return nil, invalid(d.Source, fmt.Errorf("user: %w", err))
		}
		if list = append(list, d); several {
			d.Source = fmt.Sprintf("%s: %s[%s]", name, listKey, d.User)
		}
	}
	return list, nil
}

func invalid(source string, err error) error {
	return fault.Hint(fault.New(fault.Usage, "%s: %w", source, err), "see DESCRIPTIONS in iwx-account(8)")
}

func decode(text []byte) (top Table, err error) {
	if !utf8.Valid(text) {
		return nil, errors.New("it is neither UTF-8 nor UTF-16; save it as UTF-8")
	}
	if !bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")) {
		return conf.ParseTOML(text)
	}
	err = json.Unmarshal(text, &top)
	if e, is := errors.AsType[*json.SyntaxError](err); is {
		err = fmt.Errorf("line %d: %w", 1+bytes.Count(text[:min(int(e.Offset), len(text))], []byte("\n")), e)
	}
	return top, err
}

func asList(value any) ([]any, bool) {
	if tables, is := value.([]Table); is {
		return lists.Map(tables, func(t Table) any { return t }), true
	}
	list, is := value.([]any)
	return list, is
}

// Sets reports whether one of the parts in a list, such as "sites", sets a field.
func (d *Document) Sets(list, key string) bool {
	return hasPart(d.table[list], func(t Table) bool { return t[key] != nil })
}

// Defines reports whether the document has a record set. Call Over first, which normalizes the names.
func (d *Document) Defines(zone string, key dns.Key) bool {
	return hasPart(d.table["zones"], func(z Table) bool {
		return z["name"] == zone && hasPart(z["sets"], func(s Table) bool { return s["name"] == key.Name && s["type"] == key.Type })
	})
}

func hasPart(list any, matches func(Table) bool) bool {
	parts, _ := asList(list)
	return slices.ContainsFunc(parts, func(part any) bool { t, _ := part.(Table); return matches(t) })
}

// Over returns the description that the document asks for, with omitted fields from have. A list of parts that the
// document has contains only the parts that it names. complete is called for each new site, with the fields that were
// given. The result shares memory with have, and has not been through Check.
func (d *Document) Over(have *archive.Account, complete func(s *archive.Site, given Table)) (*archive.Account, error) {
	want, r := *have.ForFile(), reader{source: d.Source, complete: complete}
	r.table(reflect.ValueOf(&want).Elem(), d.table, "")
	if want.Version != archive.Version {
		r.fail("version", "expected %d", archive.Version)
	}
	want.FromFile(have.Zones...)
	return &want, r.wrong.Join()
}

// A reader collects all mistakes in a document.
type reader struct {
	source   string
	complete func(*archive.Site, Table)
	zone     string // the one whose records are being read
	wrong    fault.List
}

func (r *reader) fail(path, format string, args ...any) {
	if len(r.wrong) < 20 {
		r.wrong.Add(invalid(r.source, fmt.Errorf("%s: %w", path, fmt.Errorf(format, args...))))
	}
}

// table sets the fields of a struct. prefix is its path, with a final dot.
func (r *reader) table(v reflect.Value, t Table, prefix string) {
	fields, known := archive.Fields(v.Type()), 0
	for _, f := range fields {
		if value, given := t[f.Key]; given && !f.IsInternal() {
			if expected := r.field(v.FieldByIndex(f.Index), f, value, prefix); expected != "" {
				r.fail(prefix+f.Key, "expected %s", expected)
			}
			known++
		}
	}
	if known == len(t) {
		return
	}
	keys := lists.Map(slices.DeleteFunc(slices.Clone(fields), archive.Field.IsInternal), func(f archive.Field) string { return f.Key })
	for _, key := range slices.Sorted(maps.Keys(t)) {
		key = fault.Shorten(key, 60)
		distance := func(to string) int { return input.Distance(strings.ToLower(key), to) }
		if closest := slices.MinFunc(keys, func(a, b string) int { return distance(a) - distance(b) }); distance(closest) > 2 {
			r.fail(prefix+key, "unknown field; expected one of %s", strings.Join(keys, ", "))
		} else if closest != key {
			r.fail(prefix+key, "unknown field; did you mean %s?", closest)
		}
	}
}

// field sets one field. If the value has the wrong type, it returns what it has expected.
func (r *reader) field(v reflect.Value, f archive.Field, value any, prefix string) (expected string) {
	list, isList := asList(value)
	t, isTable := value.(Table)
	switch kind := v.Kind(); {
	case value == nil: // JSON's null counts as omitted.
	case f.IsParts && isList:
		r.parts(v, list, prefix+f.Key)
	case f.IsParts:
		return "a list of tables, each of which begins with double brackets in TOML"
	case kind == reflect.Struct && isTable:
		r.table(v, t, prefix+f.Key+".")
	case kind == reflect.Struct:
		return "a table"
	case kind == reflect.Map:
		if !isTable || slices.ContainsFunc(slices.Collect(maps.Values(t)), isNotText) {
			return "a table of strings"
		}
		v.Set(reflect.MakeMap(v.Type()))
		for key, text := range t {
			v.SetMapIndex(reflect.ValueOf(key), reflect.ValueOf(text))
		}
	case kind == reflect.Slice:
		if !isList || slices.ContainsFunc(list, isNotText) {
			return `a list of strings, such as ["a", "b"]`
		}
		v.Set(reflect.ValueOf(lists.Map(list, func(text any) string { return text.(string) })))
	case v.CanInt() || v.CanUint():
		return setNumber(v, value, f.Key == "quota" || f.Key == "memory")
	case reflect.TypeOf(value) == v.Type():
		v.Set(reflect.ValueOf(value))
	case kind == reflect.Bool:
		return "true or false"
	default:
		return "a string in quotes"
	}
	return ""
}

func isNotText(value any) bool { _, is := value.(string); return !is }

func setNumber(v reflect.Value, value any, isSize bool) (expected string) {
	n, valid := value.(int64)
	if f, is := value.(float64); is {
		n, valid = int64(f), f == math.Trunc(f) && math.Abs(f) <= 1<<53
	} else if text, is := value.(string); is { // Templates and billing systems often quote numbers.
		number, err := strconv.ParseInt(text, 10, 64)
		if isSize && (err != nil || number > 0) {
			number, err = input.Size(text)
		}
		n, valid = number, err == nil
	}
	switch {
	case valid && v.CanInt() && !v.OverflowInt(n):
		v.SetInt(n)
	case valid && v.CanUint() && !v.OverflowUint(uint64(n)):
		v.SetUint(uint64(n))
	case isSize:
		return `a number of bytes, or a size such as "5G"`
	default:
		return "a whole number within the field's range"
	}
	return ""
}

// parts replaces a list of parts. Each begins as the present one with its name.
func (r *reader) parts(v reflect.Value, tables []any, path string) {
	present, seen := archive.ByName(v), map[string]bool{}
	list, key := reflect.MakeSlice(v.Type(), 0, 0), archive.Fields(v.Type().Elem())[0].Key
	for i, value := range tables {
		t, _ := value.(Table)
		part := reflect.New(v.Type().Elem()).Elem()
		name, _ := t[key].(string)
		var err error
		if name == "" {
			err = errors.New("this field is required, and must be a string")
			r.table(part, t, fmt.Sprintf("%s[%d].", path, i+1)) // It may be misspelled.
		} else if !present[name].IsValid() {
			name, err = r.normalize(part.Addr().Interface(), t, key)
		}
		if err == nil && seen[name] {
			err = fmt.Errorf("%s is listed twice", name)
		}
		if seen[name] = true; err != nil {
			r.fail(fmt.Sprintf("%s[%d].%s", path, i+1, key), "%w", err)
			continue
		}
		if present[name].IsValid() {
			part.Set(present[name])
		}
		if path == "zones" {
			r.zone = name
		}
		if address, is := part.Addr().Interface().(*mail.Address); is {
			t = r.takeInitialHash(address, t, path+"["+name+"].")
		}
		r.table(part, t, path+"["+name+"].")
		if s, is := part.Addr().Interface().(*archive.Site); is && !present[name].IsValid() {
			r.complete(s, t)
		}
		list = reflect.Append(list, part)
	}
	v.Set(list)
}

// normalize rewrites the name in a part's table as the cluster stores it, and returns it as archive.NameOf does.
func (r *reader) normalize(part any, t Table, key string) (name string, err error) {
	name = t[key].(string)
	switch part := part.(type) {
	case *archive.Site, *archive.MailDomain, *dns.Zone:
		name, err = site.ParseDomain(name)
	case *mail.Address:
		name, err = mail.ParseAlias(name)
	case *dns.Set:
		part.Name, part.TTL = name, dns.DefaultTTL
		part.Type, _ = t["type"].(string)
		err = archive.CheckSet(r.zone, part)
		t[key], t["type"] = part.Name, part.Type
		return part.Name + " " + part.Type, err
	default:
		err = site.CheckDatabaseName(name)
	}
	t[key] = name
	return name, err
}
