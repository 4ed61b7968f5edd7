package state

import (
	"context"
	"errors"
)

var errRehearsed = errors.New("the change was only rehearsed")

// A Rehearsal has the effects that some changes of sites would have.
type Rehearsal struct {
	Holdings    []Holding // all that would exist afterwards
	EndedGrants []MailGrant
}

// RehearseSites makes changes in a transaction that it rolls back, so that a plan cannot disagree with ChangeSites.
func (s *Store) RehearseSites(ctx context.Context, changes ...SiteChange) (*Rehearsal, error) {
	result := &Rehearsal{}
	err := s.update(ctx, func(t *tx) (err error) {
		for _, change := range changes {
			if _, err := t.changeSites(&change); err != nil {
				return err
			}
			result.EndedGrants = append(result.EndedGrants, change.EndedGrants...)
		}
		result.Holdings, err = t.holdings()
		if err != nil {
			return err
		}
		return errRehearsed
	})
	if errors.Is(err, errRehearsed) {
		return result, nil
	}
	return nil, err
}
