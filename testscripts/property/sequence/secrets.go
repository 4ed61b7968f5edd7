package sequence

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A secret is a text that only some customers may have. A customer is known by its user name, until that is reused.
type secret struct {
	place
	text    string
	owner   string          // the customer who had it first
	holders map[string]bool // the owner, and those to whom a command has given it
	login   databaseLogin   // if it is the password of one, or its hash
}

// A sighting says that an account has a secret, or can read it. Besides the kinds of a description, where can have
// those below.
type sighting struct {
	*secret
	where fact
}

const (
	ownFile     = "files"         // in the account's directory; the name is the whole path
	foreignFile = "readable file" // anywhere else
	serverEntry = "entry"         // what a server's file says about the account, such as its line in shadow(5)
	openedRows  = "opened rows"   // of a database that one of its passwords opens
)

// newSecret returns a new secret that fits anywhere: it is a valid label of a domain, and short enough for a salt.
// It depends only on the step, because later steps choose among such domains.
func (r *run) newSecret(user string, at place) string {
	r.secretsMade++
	sum := sha256.Sum256(fmt.Append(nil, r.seed, r.secretsMade))
	letters := strings.Map(func(digit rune) rune { return 'g' + digit%20 }, fmt.Sprintf("%x", sum[:6]))
	return r.addSecret(user, at, letters+r.suffix).text
}

// addSecret makes a text a secret of a user, unless it is a secret already.
func (r *run) addSecret(user string, at place, text string) *secret {
	if r.secrets[text] == nil {
		r.secrets[text] = &secret{place: at, text: text, owner: user, holders: map[string]bool{user: true}}
	}
	return r.secrets[text]
}

// allow lets a user have the secrets whose sightings the next command names. They are from the end of the last step.
func (r *run) allow(user string, named func(sighting) bool) {
	for _, seen := range r.sightings {
		if named(seen) {
			seen.holders[user] = true
		}
	}
}

// retire gives the customer of a deleted account another name, because the next one with that user is a stranger.
func (r *run) retire(user string) {
	former := fmt.Sprintf("%s (deleted in step %d)", user, len(r.played)+1)
	for _, s := range r.secrets {
		if s.owner == user {
			s.owner = former
		}
		if s.holders[user] {
			delete(s.holders, user)
			s.holders[former] = true
		}
	}
	for i := range r.queued {
		if r.queued[i].sender == user {
			r.queued[i].sender = former
		}
	}
	isOfUser := func(f fact, _ string) bool { return f.user == user }
	maps.DeleteFunc(r.snapshot, isOfUser)
	maps.DeleteFunc(r.splits, func(moved fact, from origin) bool { return moved.user == user || from.user == user })
}

// checkSecrets fails if a customer has a secret, can read it or can use it, although no command has named it.
func (r *run) checkSecrets() {
	r.sightings = r.search()
	var leaks []string
	for _, seen := range r.sightings {
		if !seen.holders[seen.where.user] {
			leaks = append(leaks, fmt.Sprintf("\n\t%s of %s: %v", seen.place, seen.owner, seen.where))
		}
	}
	if leaks != nil {
		slices.Sort(leaks)
		failf("secrets have passed to another customer:%s", strings.Join(slices.Compact(leaks), ""))
	}
}
