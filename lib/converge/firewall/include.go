package firewall

import (
	"os"
	"path/filepath"
	"strings"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/input"
	"iwx/lib/sys/systemd"
)

const (
	// ConfigFile is what nftables.service loads on Debian.
	ConfigFile = "/etc/nftables.conf"

	// IncludeLine makes that file load iwx's tables. nft ignores it while there are none.
	IncludeLine = `include "` + savedPattern + `"`
)

var (
	comments    = input.Pattern(`#.*`)
	flushes     = input.Pattern(`\bflush\s+ruleset\b(\s+inet\b)?[ \t\r]*(;|\n|$)`)
	includesOwn = input.Pattern(`\binclude\s+"` + savedDir + `/\*(\.nft)?"`)
)

// Config is a server's ConfigFile.
type Config struct{ Root string }

func (c Config) path() string { return filepath.Join("/", c.Root, ConfigFile) }

// read returns the text of the file, or "" unless nftables.service loads it.
func (c Config) read() (string, error) {
	if !systemd.IsWanted(c.Root, "nftables.service") {
		return "", nil
	}
	return atomicfile.ReadText(c.path())
}

// DropsTables reports whether a reload of nftables.service deletes iwx's tables, and does not load them again.
func (c Config) DropsTables() (bool, error) {
	text, err := c.read()
	text = comments().ReplaceAllString(text, "")
	found := flushes().FindAllStringIndex(text, -1)
	if found == nil {
		return false, err
	}
	afterLastFlush := text[found[len(found)-1][1]:]
	return !includesOwn().MatchString(afterLastFlush), err
}

// LacksInclude reports whether Include has anything to do.
func (c Config) LacksInclude() (bool, error) {
	text, err := c.read()
	if err != nil || text == "" {
		return false, err
	}
	if !includesOwn().MatchString(comments().ReplaceAllString(text, "")) {
		return true, nil
	}
	return c.DropsTables()
}

// Include appends IncludeLine to the file.
func (c Config) Include() error {
	text, err := c.read()
	if err != nil {
		return err
	}
	path, err := atomicfile.Follow(c.path())
	if err != nil {
		return err
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	uid, gid := atomicfile.Owner(info)
	text = strings.TrimSuffix(text, "\n") + "\n\n# iwx's own tables; see FIREWALL in iwx-network(7).\n" + IncludeLine + "\n"
	return atomicfile.WriteAs(path, []byte(text), info.Mode().Perm(), uid, gid)
}
