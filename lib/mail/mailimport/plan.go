package mailimport

import (
	"slices"
	"time"

	"github.com/emersion/go-imap/v2"
)

// key identifies a message on any server; see makeKey. Copies of a message have the same one.
type key [16]byte

type message struct {
	key   key
	uid   imap.UID
	size  int64
	date  time.Time
	flags []imap.Flag
}

type folder struct {
	name     string // on its server
	target   string // in the account
	virtual  bool   // shows messages of other folders, as Gmail's "All Mail" does
	validity uint32 // of its UIDs
	messages []message
	unlisted int // messages that the server counts, but does not list
}

// plan says what an import has to do. Its maps are by the source's folders.
type plan struct {
	missing    map[*folder][]message
	flags      map[*folder]map[imap.Flag][]imap.UID // to add to messages of the account
	exists     map[string]bool                      // the account's folders
	unrecorded []key                                // present, but not in the ledger
	first      bool                                 // the ledger is empty

	total, present, deleted int
}

// makePlan compares the source's folders with the account's. imported counts the copies of each message that earlier
// runs have brought.
//
// The account ends up having had as many copies of a message as the source has, in whatever folders. So a message
// that was moved or deleted on either side is not copied again, and one that the source has twice arrives twice.
func makePlan(there, here []*folder, imported map[key]int) *plan {
	p := &plan{missing: map[*folder][]message{}, flags: map[*folder]map[imap.Flag][]imap.UID{}, exists: map[string]bool{}, first: len(imported) == 0}
	type place struct {
		folder string
		key    key
	}
	copies, have := map[place][]*message{}, map[key]int{}
	for _, f := range here {
		p.exists[f.name] = true
		for i := range f.messages {
			m := &f.messages[i]
			copies[place{f.name, m.key}] = append(copies[place{f.name, m.key}], m)
			have[m.key]++
		}
	}

	// First the messages that are in the same folder on both sides, so that the missing copy is the right one.
	matched := map[key]int{}
	match := func(k key) {
		if matched[k]++; matched[k] > imported[k] {
			p.unrecorded = append(p.unrecorded, k)
		}
	}
	seen := map[key]bool{}
	others := map[*folder][]message{}
	for _, f := range there {
		p.flags[f] = map[imap.Flag][]imap.UID{}
		for _, m := range f.messages {
			if f.virtual && seen[m.key] {
				continue
			}
			seen[m.key] = true
			at := place{f.target, m.key}
			if len(copies[at]) == 0 {
				others[f] = append(others[f], m)
				continue
			}
			own := copies[at][0]
			copies[at] = copies[at][1:]
			match(m.key)
			p.present++
			for _, flag := range m.flags {
				if flag != imap.FlagDeleted && !slices.Contains(own.flags, flag) {
					p.flags[f][flag] = append(p.flags[f][flag], own.uid)
				}
			}
		}
	}
	for _, f := range there {
		for _, m := range others[f] {
			switch {
			case matched[m.key] < have[m.key]:
				match(m.key)
				p.present++
			case matched[m.key] < imported[m.key]:
				match(m.key)
				p.deleted++
			default:
				p.missing[f] = append(p.missing[f], m)
				p.total++
			}
		}
	}
	return p
}
