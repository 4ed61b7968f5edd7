package bind

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/dns/dnsitem"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// checkName fails if text is not the name of a zone: it must not add anything to BIND's
// configuration.
func checkName(text string) error {
	if text == "" || strings.ContainsAny(text, "\"\\{}; \t\r\n") || strings.HasSuffix(text, ".") || strings.EqualFold(text, Catalog) {
		return fault.New(fault.Failed, "%q is not a valid zone name", text)
	}
	return nil
}

// Refused has the zones that are not valid, by name, each with the reason. What BIND refuses depends on
// its version.
type Refused map[string]string

// Err returns an error on one line that names the refused zones, with the reason for the first one. It
// returns nil if there are none.
func (r Refused) Err() error {
	const maxNames, maxBytes = 3, 150 // the error has to fit into a line of the status
	names := slices.Sorted(maps.Keys(r))
	if len(names) == 0 {
		return nil
	}
	first := names[0]
	prefix := "zone " + first + " is not valid and was left unchanged: "
	if n := len(names); n > 1 {
		list := strings.Join(names[:min(n, maxNames)], ", ")
		if n > maxNames {
			list += fmt.Sprintf(" and %d more", n-maxNames)
		}
		prefix = fmt.Sprintf("%d zones are not valid and were left unchanged: %s; %s: ", n, list, first)
	}
	return fault.New(fault.Failed, "%s%s; see iwx-dns export %s", prefix, fault.Shorten(strings.Join(strings.Fields(r[first]), " "), maxBytes), first)
}

// CheckZone has BIND check a zone file, without asking other servers. It accepts what BIND serves with a
// warning, such as mail for a host without an address.
func (s *Server) CheckZone(ctx context.Context, name, text string) error {
	refused, err := s.check(ctx, map[string]string{name: text})
	if why, is := refused[name]; is {
		return fault.New(fault.Failed, "the zone %s is not valid: named-checkconf: %s", name, why)
	}
	return err
}

// zoneEnd is the last line of named-checkconf about a zone.
var zoneEnd = input.Pattern(`^zone (\S+)/IN: (not loaded due to errors|loaded serial)`)

// check has BIND check zone files, and returns the invalid ones with the reason. texts has the files by the
// names of their zones. It runs named-checkconf(8) once for all: running named-checkzone(8) for each of
// thousands of zones would take minutes.
func (s *Server) check(ctx context.Context, texts map[string]string) (Refused, error) {
	refused := Refused{}
	if len(texts) == 0 {
		return refused, nil
	}
	dir, err := os.MkdirTemp(s.dir, ".iwx-check-*")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	var conf strings.Builder
	conf.WriteString("options {\n\tcheck-names primary fail;\n\tcheck-integrity yes;\n};\n")
	for i, name := range slices.Sorted(maps.Keys(texts)) {
		if err := checkName(name); err != nil {
			return nil, err
		}
		file := filepath.Join(dir, strconv.Itoa(i))
		if err := os.WriteFile(file, []byte(texts[name]), 0o600); err != nil {
			return nil, err
		}
		fmt.Fprintf(&conf, "zone %q { type primary; file %q; };\n", name, file)
	}
	file := filepath.Join(dir, "named.conf")
	if err := os.WriteFile(file, []byte(conf.String()), 0o600); err != nil {
		return nil, err
	}
	_, err = s.Command(ctx, "named-checkconf", "-z", file)
	failure, ok := errors.AsType[*programError](err)
	if !ok || ctx.Err() != nil {
		return refused, err
	}

	// Parse the output. The messages about a zone come before a line that says whether it was loaded. Remove
	// the names of the temporary files from them.
	var messages []string
	for line := range strings.Lines(failure.output) {
		line = strings.TrimSpace(line)
		end := zoneEnd().FindStringSubmatch(line)
		switch {
		case end == nil && strings.Contains(line, "loading from master file"): // it repeats the first one
		case end == nil:
			messages = append(messages, line)
		case end[2] == "loaded serial":
			messages = nil // warnings
		default:
			text := strings.ReplaceAll(strings.Join(messages, "; "), "zone "+end[1]+"/IN: ", "")
			if _, ours := texts[end[1]]; !ours {
				return nil, fmt.Errorf("named-checkconf: %w", failure)
			}
			refused[end[1]], messages = inFile().ReplaceAllString(text, "line "), nil
		}
	}
	if len(refused) == 0 {
		return nil, fmt.Errorf("named-checkconf: %w", failure)
	}
	return refused, nil
}

// inFile matches what precedes the number of a line in a fault: "dns_master_load: /etc/bind/…/0:".
var inFile = input.Pattern(`(\w+: )?/\S*/\.iwx-check-\w+/\d+:`)

// Unserved returns the zones of want that named does not serve, each with the reason, together with
// want.Refused. A zone can be missing although its file is right: a newer version of BIND refuses some that
// an older one has served.
func (s *Server) Unserved(ctx context.Context, want *Primary) (Refused, error) {
	c, err := s.dial(ctx, s.Address, dnsitem.Key{})
	if err != nil {
		return nil, err
	}
	defer c.Close()
	// Collect the files of the zones for which named has no answer, and have them checked.
	texts := map[string]string{}
	for _, z := range want.Zones {
		if _, err := c.serial(ctx, z.Name); err == nil {
			continue
		} else if !isUnserved(err) {
			return nil, err
		}
		text, err := atomicfile.ReadText(s.zoneFile(z.Name))
		if err != nil {
			return nil, err
		}
		if text != "" {
			texts[z.Name] = text
		}
	}
	refused, err := s.check(ctx, texts)
	if err != nil {
		return nil, err
	}
	loading, cancel := context.WithTimeout(ctx, loadLimit) // named may have just started
	defer cancel()
	for name := range texts {
		if refused[name] != "" {
			continue
		}
		err := retryUntil(loading, loadLimit, func() error {
			_, err := c.serial(ctx, name)
			return err
		})
		if err != nil {
			refused[name] = "named has not loaded it: rndc reload " + name
		}
	}
	maps.Copy(refused, want.Refused)
	return refused, nil
}
