package mailserver

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"iwx/lib/mail"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// limitRule limits the mail of sites on the manager, which all mail passes.
//
//go:embed limit.lua
var limitRule string

// userScript answers Postfix on every server, so that the rule also counts what programs send by SMTP.
//
//go:embed smtp-user.sh
var userScript string

func (p Places) userScript() string { return filepath.Join(p.Postfix, "iwx/smtp-user") }

// sites returns the file with the sites whose mail is limited, each with the id of its user, its domain and its limit.
func (p Places) sites() string { return filepath.Join(p.Rspamd, "iwx/sites") }

// writeLimits writes that file, which rspamd reads for each message, and makes the directory for the counts.
func (s *server) writeLimits(ctx context.Context, sites []mail.Site) error {
	owner, err := host.LookupUser(ctx, "_rspamd")
	if err != nil {
		return err
	}
	if err := errors.Join(atomicfile.MkdirAll(s.Counts, 0o755), os.Chown(s.Counts, int(owner.UID), int(owner.GID))); err != nil {
		return err
	}
	var text strings.Builder
	for _, site := range sites {
		if limit := cmp.Or(site.Hourly, s.spec.SiteHourly); limit > 0 {
			fmt.Fprintf(&text, "%d %s %d\n", site.UID, site.Domain, limit)
		}
	}
	return atomicfile.Write(s.sites(), []byte(text.String()), 0o644)
}

// Limited returns since when mail of sites has to wait because they have reached their hourly limit, by the id of their
// user. A site is in it until none had to wait for an hour.
func Limited(root string, now time.Time) (map[uint32]time.Time, error) {
	dir := (&Applier{Root: root}).places().Counts
	files, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	since := map[uint32]time.Time{}
	for _, file := range files {
		uid, err := strconv.ParseUint(file.Name(), 10, 32)
		if err != nil {
			continue
		}
		text, err := os.ReadFile(filepath.Join(dir, file.Name()))
		if err != nil {
			return nil, err
		}
		var began, count, first, last int64
		if n, _ := fmt.Sscan(string(text), &began, &count, &first, &last); n == 4 && wait.Since(time.Unix(last, 0), now) < time.Hour {
			since[uint32(uid)] = time.Unix(first, 0)
		}
	}
	return since, err
}
