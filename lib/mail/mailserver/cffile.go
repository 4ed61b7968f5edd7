package mailserver

import (
	"slices"
	"strings"
)

// cfFile is main.cf or master.cf, split so that one setting can change while all other text stays as it is. In both
// files, a line that begins with white space continues the setting before it; see postconf(5) and master(5).
type cfFile []cfLine

// cfLine is a line with its newline.
type cfLine struct {
	key       string // of the setting that it belongs to; "" for a comment or an empty line
	text      string
	continues bool
}

// parseMainCF splits main.cf. The keys are the names of parameters.
func parseMainCF(text string) cfFile {
	return parseCF(text, func(line string) string {
		name, _, _ := strings.Cut(line, "=")
		return strings.TrimSpace(name)
	})
}

// parseMasterCF splits master.cf. The keys are SERVICE/TYPE, as postconf -M has them.
func parseMasterCF(text string) cfFile {
	return parseCF(text, func(line string) string {
		words := strings.Fields(line)
		return strings.Join(words[:min(2, len(words))], "/")
	})
}

func parseCF(text string, keyOf func(firstLine string) string) (file cfFile) {
	key := ""
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n") + "\n"
		content := strings.TrimSpace(line)
		switch {
		case content == "" || content[0] == '#':
			file = append(file, cfLine{text: line})
		case line[0] == ' ' || line[0] == '\t':
			file = append(file, cfLine{key: key, text: line, continues: true})
		default:
			key = keyOf(line)
			file = append(file, cfLine{key: key, text: line})
		}
	}
	return file
}

// String returns the text of the file.
func (f cfFile) String() string {
	var text strings.Builder
	for _, line := range f {
		text.WriteString(line.text)
	}
	return text.String()
}

// keys returns the keys that the file sets, in its order.
func (f cfFile) keys() (keys []string) {
	for _, line := range f {
		if line.key != "" && !slices.Contains(keys, line.key) {
			keys = append(keys, line.key)
		}
	}
	return keys
}

// value returns a parameter of main.cf, with single spaces and without expanding variables. The last assignment counts.
func (f cfFile) value(key string) (value string, isSet bool) {
	for _, line := range f {
		switch {
		case line.key != key:
		case line.continues:
			value += line.text
		default:
			_, value, isSet = strings.Cut(line.text, "=")
		}
	}
	return strings.Join(strings.Fields(value), " "), isSet
}

// with returns the file with a setting as source has it, in the place of the present one. If source lacks the setting,
// so does the result.
func (f cfFile) with(key string, source cfFile) cfFile {
	matches := func(line cfLine) bool { return line.key == key }
	place := slices.IndexFunc(f, matches)
	if place < 0 {
		place = len(f)
	}
	result := slices.DeleteFunc(slices.Clone(f), matches)
	for _, line := range source {
		if matches(line) {
			result = slices.Insert(result, place, line)
			place++
		}
	}
	return result
}
