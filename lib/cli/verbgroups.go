package cli

import (
	"fmt"
	"strings"

	"github.com/alecthomas/kong"
)

// longestUngrouped is the number of verbs that the help still shows as one list.
const longestUngrouped = 9

// verbGroup is a heading in the help of a larger tool.
type verbGroup struct {
	key   string // the value of a verb's tag "group"
	title string
}

// verbGroups returns the groups in the order of the help.
func verbGroups() []verbGroup {
	return []verbGroup{
		{"everyday", "verbs for everyday use"},
		{"look", "verbs for looking at things"},
		{"repair", "verbs for repairs"},
		{"systemd", "verbs that systemd runs"},
	}
}

// groupOf returns the key of a verb's group. Most verbs need no tag "group", because it follows from what they do.
func groupOf(verb *kong.Node) string {
	switch {
	case verb.Tag.Group != "":
		return verb.Tag.Group
	case isDaemon(verb):
		return "systemd"
	case onlyReads(verb):
		return "look"
	}
	return "everyday"
}

// writeVerbs writes the list of verbs for the help. A long list is split into groups, whose columns line up.
func writeVerbs(b *strings.Builder, verbs []*kong.Node) {
	width := 0
	for _, verb := range verbs {
		width = max(width, len(verb.Name))
	}
	var all [][2]string
	byGroup := map[string][][2]string{}
	for _, verb := range verbs {
		row := [2]string{fmt.Sprintf("%-*s", width, verb.Name), withoutFullStop(verb.Help)}
		group := groupOf(verb)
		all = append(all, row)
		byGroup[group] = append(byGroup[group], row)
	}
	if len(all) <= longestUngrouped {
		writeSection(b, "verbs", all)
		return
	}
	for _, group := range verbGroups() {
		writeSection(b, group.title, byGroup[group.key])
	}
}
