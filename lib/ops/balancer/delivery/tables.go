package delivery

import (
	"context"
	"os"
	"path/filepath"
	"strings"

	"iwx/lib/sys/command"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// tableSettings returns the settings whose lookup tables can override those of transportSettings.
func tableSettings() []string {
	return []string{"transport_maps", "mailbox_transport_maps", "fallback_transport_maps"}
}

// tableName matches one table in a list. Commas and spaces separate them, except within the braces of an inline table.
var tableName = input.Pattern(`[^\s,{]+(\{([^{}]|\{[^{}]*\})*\})?`)

// readTables returns the different results in each table that the settings name. dir has Postfix's configuration.
func readTables(ctx context.Context, dir string, settings map[string]string) (entries []route, err error) {
	for _, setting := range tableSettings() {
		for _, table := range tableName().FindAllString(settings[setting], -1) {
			table = strings.TrimPrefix(table, "proxy:")
			text, err := listTable(ctx, dir, table)
			if err != nil {
				return nil, err
			}
			for line := range strings.Lines(text) {
				fields := strings.Fields(line)
				if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
					continue
				}
				entries = lists.AppendNew(entries, route{setting: setting, value: fields[len(fields)-1], table: table})
			}
		}
	}
	return entries, nil
}

// listTable returns the entries of a table, as lines that end with the result. It returns nothing for a table that
// cannot be listed, such as an SQL query.
func listTable(ctx context.Context, dir, table string) (string, error) {
	kind, name, _ := strings.Cut(table, ":")
	files := []string{filepath.Join(dir, "main.cf")}
	switch kind {
	case "static":
		return strings.Trim(name, "{}"), nil
	case "regexp", "pcre":
		if strings.HasPrefix(name, "{") { // The rules are inline, each in its own braces.
			return strings.ReplaceAll(name, "}", "\n"), nil
		}
		text, err := os.ReadFile(name)
		return string(text), err
	case "hash", "btree":
		files = append(files, name+".db")
	case "lmdb", "cdb":
		files = append(files, name+"."+kind)
	case "texthash":
		files = append(files, name)
	case "inline":
	default:
		return "", nil
	}
	return command.Recall(ctx, files, "postmap", "-c", dir, "-s", table)
}
