package users

import (
	"context"

	"iwx/lib/converge/storage"
	"iwx/lib/shareduser"
)

// GroupCache makes a change of groups take effect on the manager's shares, whether or not the users follow.
type GroupCache struct {
	Root  string
	stamp string
}

// Update is the daemon's round.
func (c *GroupCache) Update(context.Context) error {
	stamp := shareduser.Stamp(c.Root)
	if stamp == c.stamp {
		return nil
	}
	if err := storage.ForgetGroups(c.Root); err != nil {
		return err
	}
	c.stamp = stamp
	return nil
}
