package takeover

import (
	"io"
	"path/filepath"

	"iwx/lib/ops/setup"
	"iwx/lib/ops/users/crontabs"
	"iwx/lib/sys/fault"
)

// placeCrontabs gives this server the users' crontabs, which its daemon activates. They are those of the backup, unless
// this is the standby and has a later copy.
func (u *unpacked) placeCrontabs(here *setup.Host) error {
	set, err := crontabs.ReadSet(u.Path(crontabs.FileName))
	if err != nil {
		return err
	}
	if here.Identity != nil && !here.IsManager() {
		copied, err := crontabs.ReadSet(filepath.Join(mirrorDir(here.Server), crontabs.FileName))
		if err != nil {
			here.Warnf("the users' crontabs are those of the backup: %s", fault.Message(err))
		} else if copied.Taken.After(set.Taken) { // The backup's own time would also count if it could not read them.
			set = copied
		}
	}
	return crontabs.Receive(here.Ctx, here.Root, set)
}

// copyCrontabs updates the standby's copy of the crontabs. That also tells the manager that this version takes them over.
func (p *promotion) copyCrontabs() error {
	return crontabs.Copy(p.known.Spec.Directory, func(share string) (io.ReadWriteCloser, error) {
		return p.client.Mirror(p.Ctx, p.recipient, share, false)
	})
}
