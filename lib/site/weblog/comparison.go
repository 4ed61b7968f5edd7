package weblog

import "strings"

// The manager requests pages of a site to compare its answers before and after a change. These mark such requests.
const (
	ComparisonAgent  = "Mozilla/5.0 (iwx comparison)"
	ComparisonClient = "127.0.0.2" // Many access rules make an exception for 127.0.0.1.
)

// isComparison reports whether a line in the combined log format is a request of a comparison. Any visitor could send
// its user agent, but not from its address.
func isComparison(line string) bool {
	return strings.HasPrefix(line, ComparisonClient+" ") && strings.Contains(line, `"`+ComparisonAgent+`"`)
}

// isAboutComparison reports whether a line of an error log is about a request from the address of a comparison. Only
// the first client counts, since a visitor chooses parts of what follows.
func isAboutComparison(line string) bool {
	_, client, _ := strings.Cut(line, "client")
	client = strings.TrimLeft(client, ": ")
	address, _, _ := strings.Cut(client, ",")
	return address == ComparisonClient || strings.HasPrefix(client, ComparisonClient+":") || strings.HasPrefix(client, ComparisonClient+"]")
}
