package users

import (
	"context"
	"slices"
	"strings"

	"iwx/lib/queue"
	"iwx/lib/shareduser"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

// maxDeletions is how many users may disappear at once without the administrator's confirmation.
const maxDeletions = 5

// comparison is how the manager's accounts differ from what it has queued.
type comparison struct {
	records map[string]shareduser.Record // the accounts, by key
	changes []shareduser.Record          // those that may be queued, unless isBlocked
	doubts  []shareduser.Record          // those that are held back until the administrator decides
	damaged []string                     // the keys of those whose lines cannot be read
	review  state.UserReview
}

// isBlocked reports whether all changes have to wait. While any account is in doubt, a new user may have the UID of one
// that this server has lost.
func (c *comparison) isBlocked() bool {
	return c.review.Damage != nil || c.review.Unconfirmed != nil || c.review.Discarded
}

// load brings p.published up to date.
func (p *Publisher) load(ctx context.Context) error {
	store := p.Server.Store
	last, err := store.LastUserOrder(ctx)
	if err != nil || p.published != nil && last == p.last {
		return err
	}
	if _, err := store.FoldUserOrders(ctx, state.WholeLog); err != nil {
		return err
	}
	rows, err := store.SharedUsers(ctx)
	if err != nil {
		return err
	}
	p.published, p.last = make(map[string]shareduser.Record, len(rows)), last
	for _, row := range rows {
		p.published[row.Key()] = row.Record
	}
	return nil
}

// compare reads the accounts. In a new epoch, this may be another server or an older disk, so whatever differs then is
// held back. So are many deletions at once. With onlyChanges, the result may lack the field records.
func (p *Publisher) compare(ctx context.Context, before state.UserReview, onlyChanges bool) (*comparison, error) {
	if err := p.load(ctx); err != nil {
		return nil, err
	}
	epoch, err := p.Server.Store.Epoch(ctx)
	if err != nil {
		return nil, err
	}
	key, err := digestKey(p.Server)
	if err != nil {
		return nil, err
	}
	stamp := shareduser.Stamp(p.Server.Root)
	files, err := shareduser.Open(ctx, p.Server.Root)
	if err != nil {
		return nil, err
	}
	defer files.Close()

	c := &comparison{review: state.UserReview{
		Stamp: stamp, Epoch: epoch, Scope: before.Scope, Discarded: before.Discarded, Discards: before.Discards,
	}}
	seen := p.seen
	isInStep := p.seenStamp == before.Stamp && before.Epoch == epoch &&
		before.Damage == nil && before.Unconfirmed == nil && !before.Discarded
	p.seen, p.seenStamp = files, stamp
	if onlyChanges && seen != nil && isInStep {
		if changes, isAll := p.passwordChanges(files, seen, key, before.Held); isAll {
			c.changes, c.review.Held = changes, before.Held
			return c, nil
		}
	}

	siteUsers, err := p.Server.Store.SiteUserNames(ctx)
	if err != nil {
		return nil, err
	}
	c.records = files.Records(*before.Scope, key, siteUsers, p.published)
	wasHeld, isTakenOver := lists.Set(before.Held), max(before.Epoch, 1) != epoch && len(p.published) > 0
	changes := differences(p.published, c.records, files, siteUsers)
	areManyGone := countGone(changes, files) > maxDeletions
	for _, change := range changes {
		former, isKnown := p.published[change.Key()]
		if damage := files.Damage(change, former); damage != "" {
			c.damaged = append(c.damaged, change.Key())
			c.review.Damage = append(c.review.Damage, damage)
			if isTakenOver || wasHeld[change.Key()] {
				c.review.Held = append(c.review.Held, change.Key())
			}
			continue
		}
		isInDoubt := isTakenOver || wasHeld[change.Key()] || before.Discarded && isKnown || areManyGone && change.Deleted
		if !isInDoubt {
			c.changes = append(c.changes, change)
			continue
		}
		c.review.Held = append(c.review.Held, change.Key())
		if id, exists := files.ID(change.Kind, change.Name); change.Deleted && exists && id == change.ID {
			continue // This server has that user with a local home, and has never followed the manager in it.
		}
		c.doubts = append(c.doubts, change)
		c.review.Unconfirmed = append(c.review.Unconfirmed, change.Key())
	}
	c.review.Damage = slices.Compact(c.review.Damage)
	return c, nil
}

// countGone counts the changes that delete a user who is no longer in the files.
func countGone(changes []shareduser.Record, files *shareduser.Files) int {
	count := 0
	for _, change := range changes {
		if _, exists := files.ID(change.Kind, change.Name); change.Kind == shareduser.User && !exists {
			count++
		}
	}
	return count
}

// passwordChanges returns the changes since the files were seen, and whether it has found all of them. It only finds those
// of shadow(5), which are the most frequent by far, but its cost hardly grows with the number of users.
func (p *Publisher) passwordChanges(files, seen *shareduser.Files, key queue.DigestKey, held []string) ([]shareduser.Record, bool) {
	names, isAll := files.ShadowChanges(seen)
	if !isAll {
		return nil, false
	}
	var changes []shareduser.Record
	for _, name := range names {
		old := p.published[shareduser.User+" "+name]
		if slices.Contains(held, shareduser.User+" "+name) {
			return nil, false
		}
		if current := files.WithPassword(old, key); old.Name != "" && !old.Deleted && current != old {
			changes = append(changes, current)
		}
	}
	return changes, true
}

// differences returns the records that turn the published accounts into the current ones, sorted by key.
func differences(published, current map[string]shareduser.Record, files *shareduser.Files,
	siteUsers map[string]bool,
) (changes []shareduser.Record) {
	for key, record := range current {
		if !record.Matches(published[key]) {
			changes = append(changes, record)
		}
	}
	for key, record := range published {
		if _, isShared := current[key]; isShared || record.Deleted && !record.Kept {
			continue
		}
		// The nodes still have an account that has stopped following, which the manager may have deleted since.
		if _, exists := files.ID(record.Kind, record.Name); !record.Kept || !exists {
			changes = append(changes, deletionOf(record, siteUsers[record.Name]))
		}
	}
	sortByKey(changes)
	return changes
}

func deletionOf(r shareduser.Record, isKept bool) shareduser.Record {
	return shareduser.Record{Kind: r.Kind, Name: r.Name, ID: r.ID, Home: r.Home, Deleted: true, Kept: isKept}
}

// sortByKey puts the groups before the users, who need them.
func sortByKey(records []shareduser.Record) {
	slices.SortFunc(records, func(a, b shareduser.Record) int { return strings.Compare(a.Key(), b.Key()) })
}
