package conventions_test

import (
	"regexp"
	"strings"
	"testing"
)

// TestAddressesInExamples checks that the manual uses the tutorial's addresses only in the roles that they have there.
// Above all, a recipe that names the first manager's own address stops working after a takeover.
func TestAddressesInExamples(t *testing.T) {
	// A firewall's list of all servers is right whichever of them is the manager.
	const inFirewall = `ip saddr \{[^}]* ADDRESS`

	// Each role has the words that introduce it in the tutorial's list, and the places in which its address is
	// right. ADDRESS stands for the address. Where such a place is marked as exclusive, no other address is right.
	roles := []struct{ words, exclusive, allowed string }{
		{".Li manager", ``, `listen ADDRESS:80|` + inFirewall},
		{".Li web1", `add web1 --ssh root@ADDRESS|"node":"web1".*"address":"ADDRESS`, inFirewall},
		{".Li web2", `add web2 --ssh root@ADDRESS`, `\.Li root@ADDRESS|` + inFirewall},
		{"unused: the quorum IP", `quorum[- ](ip|IP) ADDRESS|ADDRESS:248[02]|ssh root@ADDRESS iwx-|lmtp:inet:\[ADDRESS`, `session_server=ADDRESS|^bind ADDRESS|` + inFirewall},
		{"unused: the virtual IP", `virtual IP ADDRESS|--resolve \S+:ADDRESS|^https? +ADDRESS`, `vip add ADDRESS$|http://ADDRESS/`},
	}
	const anyAddress = `192\.0\.2\.\d+`
	matches := func(places, address, line string) bool {
		return places != "" && regexp.MustCompile(strings.ReplaceAll(places, "ADDRESS", address+`\b`)).MatchString(line)
	}
	tutorial := readFiles(t, "../../man/iwx-tutorial.7")["../../man/iwx-tutorial.7"]
	texts := readFiles(t, "../../man/*")
	texts["README.md"] = readFiles(t, "../../README.md")["../../README.md"]
	for _, role := range roles {
		item := regexp.MustCompile(`\.It (` + anyAddress + `)\n` + regexp.QuoteMeta(role.words)).FindStringSubmatch(tutorial)
		if item == nil {
			t.Fatalf("the tutorial lists no address for %q", role.words)
		}
		address := regexp.QuoteMeta(item[1])
		for name, text := range texts {
			for i, line := range strings.Split(text, "\n") {
				if !strings.Contains(line, "192.0.2.") || line == ".It "+item[1] || strings.HasPrefix(line, ".Bl ") {
					continue
				}
				switch {
				case matches(role.exclusive, address, line), matches(role.allowed, address, line):
				case matches(role.exclusive, anyAddress, line):
					t.Errorf("%s:%d: in the tutorial, this address is %s: %s", name, i+1, item[1], line)
				case matches(`ADDRESS`, address, line):
					t.Errorf("%s:%d: %s has another role in the tutorial: %s", name, i+1, item[1], line)
				}
			}
		}
	}
}
