package snapshot

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Parts is the number of parts in which a repository is verified. At one a day, every month covers all of them.
const Parts = 28

// Damage is what a check has found wrong with a repository.
type Damage struct {
	First string // restic's first complaint

	packs []string // that exist, but are corrupt or truncated
	blobs []string // that snapshots need, and the index lacks
	ids   []string // all that restic has named, possibly shortened
}

// In reports whether a part has a corrupt pack. Other damage shows in the check of any part.
func (d *Damage) In(part int) bool {
	return slices.ContainsFunc(d.packs, func(id string) bool {
		first, _ := strconv.ParseUint(id[:2], 16, 8)
		return int(first)%Parts+1 == part // as restic divides them
	})
}

// Check checks the structure of the repository, and reads the data of the given parts, from 1 to Parts. It returns
// nil if all is intact. Snapshots can be taken meanwhile.
func (r *Repository) Check(ctx context.Context, parts []int) (*Damage, error) {
	if len(parts) > Parts/4 { // each run checks the structure again
		return r.check(ctx, "--read-data")
	}
	return r.check(ctx, lists.Map(parts, func(part int) string { return fmt.Sprintf("--read-data-subset=%d/%d", part, Parts) })...)
}

// check runs restic check once with each of the options.
func (r *Repository) check(ctx context.Context, options ...string) (*Damage, error) {
	var (
		complaint = regexp.MustCompile(`^\s*(error\b|[Pp]ack |tree )`)
		badPack   = regexp.MustCompile(`^(?:pack|Pack ID does not match, want) ([0-9a-f]{64})(?:, got| contains|: unexpected file size)`)
		lostBlob  = regexp.MustCompile(`blob ([0-9a-f]{8,64}) not found in index`)
		id        = regexp.MustCompile(`\b[0-9a-f]{8,64}\b`)
	)
	d := &Damage{}
	note := func(line string) bool {
		if !complaint.MatchString(line) {
			return false
		}
		if d.First == "" && !strings.HasSuffix(line, ":") { // else a heading
			d.First = fault.Shorten(Redact(strings.TrimSpace(line)), 200)
		}
		if found := lostBlob.FindStringSubmatch(line); found != nil {
			d.blobs = append(d.blobs, found[1])
			return true
		}
		if found := badPack.FindStringSubmatch(line); found != nil {
			d.packs = append(d.packs, found[1])
		}
		d.ids = append(d.ids, id.FindAllString(line, 2)...)
		return true
	}
	damaged := false
	for _, option := range options {
		err := r.restic(ctx, call{args: []string{"check", "--no-lock", option}, stderr: note})
		if failedWith(err, "repository contains errors", "LoadIndex returned errors") {
			damaged = true
		} else if err != nil {
			return nil, err
		}
	}
	if !damaged {
		return nil, nil
	}
	for _, list := range []*[]string{&d.packs, &d.blobs, &d.ids} {
		*list = lists.Unique(*list)
	}
	return d, nil
}
