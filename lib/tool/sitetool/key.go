package sitetool

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

type keyVerbs struct {
	Add    keyAddVerb    `cmd:"" help:"Add SSH keys to a site."`
	List   keyListVerb   `cmd:"" journal:"no" help:"List a site's SSH keys."`
	Delete keyDeleteVerb `cmd:"" help:"Delete a site's SSH keys."`
}

type keyAddVerb struct {
	await.Flags
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
	File   string `arg:"" complete:"file" help:"File with public keys, one per line, or - for standard input."`
}

// Run adds the public SSH keys in a file to a site, unless it has them already. It explains common mistakes,
// such as a private key.
func (v *keyAddVerb) Run(c *cli.Context, server *local.Server) error {
	if _, err := sites.Find(c, server, v.Domain); err != nil { // first: the arguments may be swapped
		return err
	}
	const most = 1 << 20 // bytes
	text, name, err := c.ReadInput(v.File, most)
	if err != nil {
		return err
	}
	switch {
	case bytes.Contains(text, []byte("PRIVATE KEY-----")), bytes.HasPrefix(text, []byte("PuTTY-User-Key-File")):
		return fault.Hint(fault.New(fault.Usage, "%s contains a private key, which should never leave its owner", name), "use the public key instead, such as id_ed25519.pub")
	case bytes.Contains(text, []byte("BEGIN SSH2 PUBLIC KEY")):
		return fault.Hint(fault.New(fault.Usage, "%s is in RFC 4716 format, not OpenSSH format", name), "convert it: ssh-keygen -i -f FILE")
	}

	keys, err := readKeys(c, name, string(text))
	if !bytes.Contains(text, []byte("AAAA")) { // the data of every key begins so, RFC 4253 §6.6
		return fault.Hint(fault.New(fault.Usage, "%s is not an SSH public key file", name), "expected a line such as: ssh-ed25519 AAAAC3Nz… ann@laptop")
	}
	if err != nil {
		return err
	}
	return cascade.Edit(c, server, v.Domain, "changed the keys of site", v.Flags, func(_ *plan.Plan, s *site.Site) error {
		list := keysOf(s)
		s.Keys = slices.Clone(s.Keys)
		for _, key := range keys {
			if !slices.ContainsFunc(list, func(has site.Key) bool { return has.Fingerprint == key.Fingerprint }) {
				s.Keys = append(s.Keys, key.Line)
			}
		}
		return nil
	})
}

// keyStart matches the type of a key and the beginning of its data, RFC 4253 §6.6, or a line with the type
// alone.
var keyStart = input.Pattern(`(?:^|\s)(?:ssh|ecdsa|sk)-[\w@.-]+\s+AAAA|^(?:ssh|ecdsa|sk)-[\w@.-]+$`)

// readKeys parses the public SSH keys in a text, and returns each once. It accepts pasted text: a line can
// have several keys, and a key can be broken over lines, as mail clients do. It ignores empty lines and
// comments. name is that of the file, for errors.
func readKeys(ctx context.Context, name, text string) (keys []site.Key, err error) {
	type entry struct {
		line int
		text string
	}
	var entries []entry
	number, canContinue := 0, false // canContinue: this line may be the rest of the previous key
	for line := range strings.Lines(strings.ReplaceAll(text, "\u00a0", " ")) {
		number++
		line = strings.TrimSpace(line)
		starts := keyStart().FindAllStringIndex(line, -1)
		switch {
		case line == "" || line[0] == '#':
			canContinue = false
			continue
		case starts == nil && canContinue && continueKey(&entries[len(entries)-1].text, line):
			continue
		}
		// Cut the line before each further key.
		from := 0
		for _, next := range starts[min(1, len(starts)):] {
			entries = append(entries, entry{number, line[from:next[0]]})
			from = next[0]
		}
		entries = append(entries, entry{number, line[from:]})
		canContinue = true
	}

	var wrong fault.List
	known := map[string]bool{}
	for _, e := range entries {
		key, err := site.ParseKey(e.text)
		switch {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case err != nil:
			wrong.Add(fault.Errorf("%s:%d: %w", name, e.line, err))
		case !known[key.Fingerprint]:
			known[key.Fingerprint] = true
			keys = append(keys, key)
		}
	}
	if len(keys) > site.MaxKeys {
		wrong.Add(fault.New(fault.Usage, "%s contains %d keys; the limit per site is %d", name, len(keys), site.MaxKeys))
	}
	return keys, wrong.Join()
}

// continueKey appends line to a key that a line break has cut short: after its type, within its data, or
// before its comment. It returns false, and changes nothing, if the line does not belong to the key.
func continueKey(key *string, line string) bool {
	const longest = 8 << 10 // bytes of a line, far above those of the largest key
	words := len(strings.Fields(*key))
	if words > 2 || len(*key) > longest {
		return false
	}
	// A space follows the type, and the data if that is complete. Incomplete data is joined without one.
	space := ""
	if _, err := site.ParseKey(*key); words == 1 {
		space = " "
	} else if err == nil {
		space = " "
		if strings.ContainsAny(line, " \t") || strings.Contains(line, "AAAA") {
			return false // no comment, but probably another key
		}
	}
	*key += space + line
	return true
}

// keysOf returns the keys of a site.
func keysOf(s *site.Site) []site.Key {
	list := make([]site.Key, len(s.Keys))
	for i, line := range s.Keys {
		list[i], _ = site.ParseKey(line) // it was checked when the site got it
	}
	return list
}

type keyListVerb struct {
	cli.Output
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
}

// Run lists the keys of a site.
func (v *keyListVerb) Run(c *cli.Context, server *local.Server) error {
	row, err := sites.Find(c, server, v.Domain)
	if err != nil {
		return err
	}
	empty := fmt.Sprintf("site %[1]s has no keys: iwx-site key add %[1]s FILE", row.Domain)
	return cli.Table[site.Key]{Singular: "key", Plural: "keys", Empty: empty, Columns: []cli.Column[site.Key]{
		{Name: "fingerprint", Value: func(k site.Key) any { return k.Fingerprint }},
		{Name: "type", Value: func(k site.Key) any { return k.Type }},
		{Name: "comment", Value: func(k site.Key) any { return k.Comment }, Truncate: true},
		{Name: "key", Value: func(k site.Key) any { return k.Line }, Detail: true},
	}}.Write(c, v.Output, keysOf(&row.Site))
}

type keyDeleteVerb struct {
	await.Flags
	Domain string   `arg:"" complete:"site" help:"The site's domain name."`
	Key    []string `arg:"" complete:"key" help:"Keys to delete, by fingerprint or comment."`
}

// Run deletes keys of the site.
func (v *keyDeleteVerb) Run(c *cli.Context, server *local.Server) error {
	return cascade.Edit(c, server, v.Domain, "changed the keys of site", v.Flags, func(p *plan.Plan, s *site.Site) error {
		p.Change.KeepsHosts = true
		list := keysOf(s)
		for _, name := range v.Key {
			is := func(k site.Key) bool { return k.Fingerprint == name || k.Comment == name }
			if !slices.ContainsFunc(list, is) {
				return fault.Hint(fault.New(fault.Usage, "site %s has no key %q", s.Domain, name), "iwx-site key list %s", s.Domain)
			}
		}
		s.Keys = []string{}
		for _, k := range list {
			if !slices.Contains(v.Key, k.Fingerprint) && !slices.Contains(v.Key, k.Comment) {
				s.Keys = append(s.Keys, k.Line)
			}
		}
		return nil
	})
}
