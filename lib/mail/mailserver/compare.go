package mailserver

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/sys/atomicfile"
)

// Custom is what the administrator has configured for mail on one server, as far as it affects the cluster's mail
// when that server is the manager. It does not move with the role.
type Custom struct {
	Aliases  map[string]string `json:"aliases,omitempty"`   // /etc/aliases
	Postfix  map[string]string `json:"postfix,omitempty"`   // the rules in main.cf
	OwnBayes bool              `json:"own_bayes,omitempty"` // rspamd has a classifier or a Redis of the administrator's
}

// ReadCustom reads the mail configuration below root. isManager says which settings are iwx's there. Files that cannot
// be read count as empty.
func ReadCustom(root string, isManager bool) *Custom {
	p := PlacesAt(root)
	custom := &Custom{Aliases: map[string]string{}, Postfix: map[string]string{}, OwnBayes: p.hasOwnBayes()}
	text, _ := atomicfile.ReadText(filepath.Join(p.Etc, "aliases"))
	aliases := parseAliases(text)
	for _, name := range aliases.keys() {
		targets, _ := aliases.value(name)
		custom.Aliases[name] = strings.ReplaceAll(targets, " ", "")
	}

	files, _ := p.readPostfix("")
	original, _ := p.readPostfix(Former)
	s := &server{Places: p, spec: &Spec{HasMailboxes: isManager}}
	main := s.withoutRole(files.main, original.main)
	own := parseMainCF(strings.Join(MainCF(p, &Spec{HasMailboxes: true}, "", false), "\n")).keys()
	for _, setting := range (&server{Places: p, spec: &Spec{HasMailboxes: true}}).sharedSettings() {
		own = append(own, setting.name)
	}
	for _, key := range main.keys() {
		value, _ := main.value(key)
		if value != "" && isMailRule(key) && !slices.Contains(own, key) {
			custom.Postfix[key] = value
		}
	}
	return custom
}

// parseAliases splits aliases(5), whose lines continue as those of main.cf do.
func parseAliases(text string) cfFile {
	var assignments strings.Builder
	for line := range strings.Lines(strings.ToLower(text)) {
		if line[0] != ' ' && line[0] != '\t' {
			line = strings.Replace(line, ":", "=", 1)
		}
		assignments.WriteString(line)
	}
	return parseMainCF(assignments.String())
}

// isMailRule reports whether a parameter decides which mail is accepted or where it goes. The others, such as names,
// addresses and certificates, are expected to differ between servers.
func isMailRule(key string) bool {
	for _, part := range []string{"relayhost", "_restrictions", "_required", "_checks", "_bcc", "smtp_sasl_", "postscreen_", "content_filter"} {
		if strings.Contains(key, part) {
			return true
		}
	}
	return false
}

// Differing returns the sorted keys of the manager's entries that own lacks, or has with another value.
func Differing(manager, own map[string]string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(manager)), func(key string) bool { return manager[key] == own[key] })
}
