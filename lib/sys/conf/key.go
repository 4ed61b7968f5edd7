package conf

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"iwx/lib/sys/input"
)

// Key describes one key of the file.
type Key struct {
	Name    string // dotted, "queue.timeout"
	Type    string // "integer", "duration", "boolean", "string" or "list", which is of strings
	Default string // as written in the file, quotes included
	Range   string // "1..65535", "1s..24h", "debug, info, warn or error", or ""
	Doc     string // whole sentences
	Scope   Scope

	Table    string // the heading of the key's table in the file: "[queue]" or "[[storage.share]]"
	TableDoc string // whole sentences

	field reflect.Value
	tag   reflect.StructTag
}

// Description returns the key's text for the default file and the manual: Doc, and whose value counts if that is not
// the manager's.
func (k Key) Description() string {
	text := k.Doc
	if k.Scope == ScopeServer {
		text += " Each server uses its own value."
	}
	if k.InheritsLarger() {
		text += " A standby that has not set this key takes the manager's value when it is promoted, if that is larger."
	}
	return text
}

// Keys returns every key, in the order of the default file.
func Keys() []Key {
	c := oneOfEach()
	list := keys(&c)
	for i := range list {
		list[i].Name = withoutIndex(list[i].Name)
	}
	return list
}

// keys returns a Key for each setting in c, from the struct tags. Each refers to its field, so Key.set
// changes c. A list of tables has its keys once for each table: "storage.share[0].path".
func keys(c *Config) (list []Key) {
	var visit func(table reflect.Value, name, doc string)
	visit = func(table reflect.Value, name, doc string) {
		for field, v := range table.Fields() {
			fullName, fieldDoc := name+field.Tag.Get("toml"), field.Tag.Get("doc")
			_, isList := v.Interface().([]string)
			switch {
			case v.Kind() == reflect.Struct:
				visit(v, fullName+".", fieldDoc)
			case v.Kind() == reflect.Slice && !isList:
				for i := range v.Len() {
					visit(v.Index(i), fmt.Sprintf("%s[%d].", fullName, i), fieldDoc)
				}
			default:
				k := Key{Name: fullName, Type: "string", Default: field.Tag.Get("default"), Doc: fieldDoc, field: v, tag: field.Tag}
				k.Table, k.TableDoc = tableHeading(strings.TrimSuffix(name, ".")), doc
				k.Scope = Scope(field.Tag.Get("scope"))
				switch v.Interface().(type) {
				case int:
					k.Type = "integer"
				case bool:
					k.Type = "boolean"
				case time.Duration:
					k.Type = "duration"
				case []string:
					k.Type, k.Default = "list", "[]"
				}
				if k.Type == "string" || k.Type == "duration" {
					k.Default = strconv.Quote(k.Default)
				}
				if enum := k.enum(); enum != nil {
					last := len(enum) - 1
					k.Range = strings.Join(enum[:last], ", ") + " or " + enum[last]
				} else if least := k.tag.Get("min"); least != "" {
					k.Range = least + ".." + k.tag.Get("max")
				}
				list = append(list, k)
			}
		}
	}
	visit(reflect.ValueOf(c).Elem(), "", "")
	return list
}

// tableHeading returns the line that starts a table in the file. A name with an index is one of a list of tables.
func tableHeading(name string) string {
	if strings.HasSuffix(name, "]") {
		return "[[" + withoutIndex(name) + "]]"
	}
	return "[" + name + "]"
}

func (k Key) enum() []string {
	if k.tag.Get("enum") == "" {
		return nil
	}
	return strings.Split(k.tag.Get("enum"), ",")
}

// withoutIndex returns the name of a key without its index in a list of tables, as users know it.
func withoutIndex(name string) string {
	for {
		before, rest, found := strings.Cut(name, "[")
		if !found {
			return name
		}
		_, after, _ := strings.Cut(rest, "]")
		name = before + after
	}
}

// set checks a decoded TOML value against the type, range and rule of the key, and stores it in the key's
// field. It returns a description of the problem, or "" on success.
func (k Key) set(value any) (wrong string) {
	switch k.Type {
	case "boolean":
		b, ok := value.(bool)
		if !ok {
			return "expected true or false, not " + describe(value)
		}
		k.field.SetBool(b)
	case "integer":
		n, ok := value.(int64)
		if !ok {
			return "expected a whole number, not " + describe(value)
		}
		least, _ := strconv.ParseInt(k.tag.Get("min"), 10, 64)
		most, _ := strconv.ParseInt(k.tag.Get("max"), 10, 64)
		if n < least || n > most {
			return fmt.Sprintf("%d is out of range %s", n, k.Range)
		}
		k.field.SetInt(n)
	case "duration":
		text, ok := value.(string)
		if !ok {
			return `expected a quoted duration such as "5m", not ` + describe(value)
		}
		d, err := input.Duration(text)
		if err != nil {
			return err.Error()
		}
		least, _ := input.Duration(k.tag.Get("min"))
		most, _ := input.Duration(k.tag.Get("max"))
		if d < least || d > most {
			return fmt.Sprintf("%s is out of range %s", text, k.Range)
		}
		k.field.SetInt(int64(d))
	case "list":
		list, ok := value.([]any)
		if !ok {
			return `expected a list such as ["ops@example.org"], not ` + describe(value)
		}
		var texts []string
		for _, one := range list {
			text, ok := one.(string)
			if !ok || text == "" {
				return "expected a list of quoted strings, not " + describe(one)
			}
			if wrong := k.check(text); wrong != "" {
				return wrong
			}
			texts = append(texts, text)
		}
		k.field.Set(reflect.ValueOf(texts))
	default:
		text, ok := value.(string)
		if !ok {
			return "expected a quoted string, not " + describe(value)
		}
		if enum := k.enum(); enum != nil && !slices.Contains(enum, text) {
			return fmt.Sprintf("%q is not %s", text, k.Range)
		}
		if wrong := k.check(text); wrong != "" {
			return wrong
		}
		k.field.SetString(text)
	}
	return ""
}

// describe returns a decoded TOML value for an error message: the value itself if it is a string, number
// or bool, else its kind.
func describe(value any) string {
	switch v := value.(type) {
	case string:
		return strconv.Quote(v)
	case bool, int64, float64:
		return fmt.Sprint(v)
	case time.Time:
		return "a date"
	case map[string]any:
		return "a table"
	}
	return "a list"
}

// DefaultFile returns the settings file as setup writes it: every key with its
// description and its default, commented out, so that a default improved by a
// later version reaches servers that did not change it.
func DefaultFile() []byte {
	var b strings.Builder
	b.WriteString("# iwx settings; see iwx.toml(5). Every key is shown with its default.\n")
	b.WriteString("# The manager's values apply to all servers, unless a key says otherwise.\n")
	b.WriteString("# To change one: iwx-cluster-setup config set KEY=VALUE\n")
	b.WriteString("# After editing this file: systemctl reload iwx-queued\n")
	c, last := oneOfEach(), ""
	for _, k := range keys(&c) {
		if k.Table != last {
			last = k.Table
			fmt.Fprintf(&b, "\n%s%s\n", comment(k.TableDoc), k.Table)
		}
		name := k.Name[strings.LastIndexByte(k.Name, '.')+1:]
		doc := k.Description()
		if k.Range != "" {
			doc += " (" + k.Range + ")"
		}
		fmt.Fprintf(&b, "\n%s# %s = %s\n", comment(doc), name, k.Default)
	}
	return []byte(b.String())
}

// comment breaks text into comment lines of at most 78 columns.
func comment(text string) string {
	var b strings.Builder
	line := "#"
	for word := range strings.FieldsSeq(text) {
		if len(line)+1+len(word) > 78 {
			b.WriteString(line + "\n")
			line = "#"
		}
		line += " " + word
	}
	return b.String() + line + "\n"
}

// Paths returns the settings that name one file or directory and are set, by key.
func (c *Config) Paths() map[string]string {
	paths := map[string]string{}
	for _, k := range keys(c) {
		if k.tag.Get("rule") == "path" && k.Type != "list" && k.field.String() != "" {
			paths[k.Name] = k.field.String()
		}
	}
	return paths
}
