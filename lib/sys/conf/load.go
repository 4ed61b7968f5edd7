package conf

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// Default returns the settings of an empty file.
func Default() Config {
	c := oneOfEach()
	setDefaults(&c)
	return c
}

// oneOfEach returns a Config without values, with one table in each list of tables.
func oneOfEach() Config { return Config{Storage: Storage{Shares: make([]Share, 1)}} }

// setDefaults gives every key its default.
func setDefaults(c *Config) {
	for _, k := range keys(c) {
		if wrong := k.set(k.value(k.tag.Get("default"))); wrong != "" { // the tests read all defaults
			panic(k.Name + ": " + wrong)
		}
	}
}

// maxFile is far above the size of a settings file with all its comments.
const maxFile = 1 << 20

// Load reads the settings at path. A missing file counts as empty; a dangling
// symbolic link is an error. All problems of the file are in one Problems error,
// exit code 2.
func Load(ctx context.Context, path string) (Config, error) {
	data, err := Read(ctx, path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Config{}, err
	}
	return Parse(path, data)
}

// Read returns the text of the settings file at path.
func Read(ctx context.Context, path string) ([]byte, error) {
	data, err := input.ReadSettings(ctx, path, maxFile)
	switch {
	case err == nil, errors.Is(err, fs.ErrNotExist), ctx.Err() != nil:
		return data, err
	case errors.Is(err, fs.ErrPermission): // it can have passwords
		return nil, fault.Hint(fault.New(fault.Failed, "no permission to read %s", path), "run it as root")
	}
	return nil, fault.Hint(fault.WithCode(err, fault.Usage), "put the settings there, or remove it to use the defaults")
}

// Parse reads settings from data; file is its name in messages. Errors are as
// with Load.
func Parse(file string, data []byte) (Config, error) {
	c := Default()
	if problems := decode(&c, input.Text(data)); len(problems) > 0 {
		for i := range problems {
			problems[i].File = file
		}
		return Config{}, fault.Hint(fault.WithCode(problems, fault.Usage), "edit %s; see iwx.toml(5) for the valid keys", file)
	}
	return c, nil
}

// Problem is one thing that is wrong with a settings file.
type Problem struct {
	File string
	Line int    // from 1; 0 if unknown
	Key  string // dotted, "queue.timeout"; "" for a syntax error
	What string
}

// String returns "FILE:LINE: KEY: what".
func (p Problem) String() string {
	place := p.File
	if p.Line > 0 {
		place += ":" + strconv.Itoa(p.Line)
	}
	if p.Key != "" {
		place += ": " + p.Key
	}
	return place + ": " + p.What
}

// Problems is everything that is wrong with a settings file, in the order of its
// lines.
type Problems []Problem

// Error returns one problem per line.
func (p Problems) Error() string {
	return lists.Join(p, "\n", Problem.String)
}

// formerKey had changes of the state recorded, which they always are now. Files of that time may
// have it.
const formerKey = "backup.changes"

// decode sets c from the TOML in data, and returns all problems, sorted by line. It checks the rules
// between keys only if each key is valid by itself.
func decode(c *Config, data []byte) Problems {
	tree, _, wrong := decodeTOML(string(data))
	if wrong != nil {
		return Problems{*wrong}
	}
	// Make as many tables in the list of shares as the file has. Without any, the default
	// one stays.
	storage, _ := tree["storage"].(map[string]any)
	if n := len(tables(storage["share"])); n > 0 {
		c.Storage.Shares = make([]Share, n)
		setDefaults(c)
	}
	known := lists.ByKey(keys(c), func(k Key) string { return k.Name })
	lines := keyLines(string(data))
	var problems Problems
	report := func(name, what string) {
		place := name // the key, or else its table
		for place != "" && lines[place] == 0 {
			place = place[:max(0, strings.LastIndexAny(place, ".["))]
		}
		problems = append(problems, Problem{Line: lines[place], Key: withoutIndex(name), What: what})
	}
	for name, value := range leaves(tree, "", known) {
		if k, ok := known[name]; name == formerKey {
			continue
		} else if !ok {
			report(name, describeUnknown(name, value, known))
		} else if wrong := k.set(value); wrong != "" {
			report(name, wrong)
		}
	}
	if len(problems) == 0 {
		c.Storage.check(report)
		c.Backup.check(c.Storage.Paths(), report)
		c.PHP.check(report)
		c.Database.check(report)
	}
	slices.SortFunc(problems, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Key, b.Key))
	})
	return problems
}

// tables returns a list of tables, or nil if value is something else.
func tables(value any) []map[string]any {
	if list, ok := value.([]map[string]any); ok {
		return list
	}
	list, _ := value.([]any)
	out := make([]map[string]any, len(list))
	for i := range list {
		var ok bool
		if out[i], ok = list[i].(map[string]any); !ok {
			return nil
		}
	}
	return out
}

// leaves flattens the decoded TOML tree to a map of dotted names, each beginning with prefix. A table
// without known keys stays one value, so that it is reported once and not for each of its keys.
func leaves(tree map[string]any, prefix string, known map[string]Key) map[string]any {
	out := map[string]any{}
	for name, value := range tree {
		name = prefix + name
		table, isTable := value.(map[string]any)
		list := tables(value)
		switch {
		case isTable && isPrefix(name+".", known):
			maps.Copy(out, leaves(table, name+".", known))
		case len(list) > 0 && isPrefix(name+"[", known):
			for i, table := range list {
				maps.Copy(out, leaves(table, fmt.Sprintf("%s[%d].", name, i), known))
			}
		default:
			out[name] = value
		}
	}
	return out
}

func isPrefix(prefix string, known map[string]Key) bool {
	for name := range known {
		if strings.HasPrefix(name, prefix) {
			return true
		}
	}
	return false
}

// describeUnknown returns the message for a name in the file that is not a known key. It suggests the key
// or table with the nearest spelling, if that differs in at most a third of the letters.
func describeUnknown(name string, value any, known map[string]Key) string {
	_, isTable := value.(map[string]any)
	switch {
	case isPrefix(name+".", known):
		return fmt.Sprintf("is a table; write [%s]", name)
	case isPrefix(name+"[", known):
		return fmt.Sprintf("is an array of tables; write [[%s]] for each one", name)
	}
	name = withoutIndex(name)
	lastWord := func(name string) string { return name[strings.LastIndexByte(name, '.')+1:] }
	suggestion, bestDistance := "", len(name)/3+1
	bestWhole := 0
	for _, key := range slices.Sorted(maps.Keys(known)) {
		candidate := withoutIndex(key)
		// A key in the wrong table, or in none, is as near as its last word.
		d := min(input.Distance(name, candidate), input.Distance(lastWord(name), lastWord(candidate)))
		if isTable {
			table, _, _ := strings.Cut(key, ".")
			candidate, d = "["+table+"]", input.Distance(name, table)
		}
		// Several tables may have that word, so the whole name decides a tie.
		if whole := input.Distance(name, candidate); d < bestDistance || d == bestDistance && whole < bestWhole {
			suggestion, bestDistance, bestWhole = ", did you mean "+candidate+"?", d, whole
		}
	}
	if isTable {
		return "unknown table" + suggestion
	}
	return "unknown key" + suggestion
}

// keyLines returns the line number of each table and key in a valid TOML text, by dotted name; the decoder
// does not report them. It may mistake a line of a multi-line string for a key, which at worst gives a
// message the wrong line number.
func keyLines(text string) map[string]int {
	lines, count := map[string]int{}, map[string]int{}
	table := ""
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		name := ""
		if strings.HasPrefix(line, "[") {
			head, _, _ := strings.Cut(strings.TrimLeft(line, "["), "]")
			name = normal(head)
			if strings.HasPrefix(line, "[[") {
				if count[name]++; count[name] == 1 {
					lines[name] = i + 1
				}
				name = fmt.Sprintf("%s[%d]", name, count[name]-1)
			}
			table = name + "."
		} else if key, _, ok := strings.Cut(line, "="); ok && !strings.HasPrefix(line, "#") {
			name = table + normal(key)
		}
		if _, seen := lines[name]; name != "" && !seen {
			lines[name] = i + 1
		}
	}
	return lines
}

// normal writes a dotted key without quotes and spaces.
func normal(key string) string {
	unquote := func(part string) string { return strings.Trim(strings.TrimSpace(part), `"'`) }
	return lists.Join(strings.Split(key, "."), ".", unquote)
}
