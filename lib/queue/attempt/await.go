package attempt

import (
	"context"
	"time"

	"iwx/lib/sys/wait"
)

// awaitEnd waits until over reports that an attempt has ended. It returns the error of over, or of ctx.
// It asks often at first, since most commands are short. A blocking flock(2) could not be cancelled.
func awaitEnd(ctx context.Context, over func() (bool, error)) error {
	return wait.Soon(ctx, 100*time.Millisecond, over)
}
