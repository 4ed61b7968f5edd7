package mirror

import (
	"context"
	"io"

	"iwx/lib/cluster/standby"
	"iwx/lib/ops/users/crontabs"
	"iwx/lib/sys/daemon"
)

// copyCrontabs fetches the users' crontabs. The caller holds the lock of the mirror.
func (c *Copier) copyCrontabs(ctx context.Context, spec *standby.Spec, recipient string) {
	open := func(share string) (io.ReadWriteCloser, error) { return c.Client.Mirror(ctx, recipient, share, false) }
	_ = daemon.Round(ctx, c.Log, "cannot copy the users' crontabs", func(context.Context) error {
		return crontabs.Copy(spec.Directory, open)
	})
}
