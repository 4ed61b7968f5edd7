// Package upkeep has the background work that keeps sites running: certificates, cron jobs, PHP, the web server's workers
// and the self-test. It is separate from package sites so that iwx-queued does not link the code that changes sites.
package upkeep

import (
	"context"
	"errors"
	"log/slog"
	"os/exec"
	"slices"
	"time"

	"iwx/lib/local"
	"iwx/lib/site/phpfpm"
	"iwx/lib/state"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/wait"
)

// Renewer runs iwx-site renew on the manager whenever there is work for it.
type Renewer struct {
	Server  *local.Server
	Log     *slog.Logger
	Tool    func(ctx context.Context, name string, args ...string) *exec.Cmd
	Changed wait.Signal // set when the certificates of sites may have changed
}

const (
	renewLimit = 6 * time.Hour    // for iwx-site renew, which can hang with the share
	renewPause = 10 * time.Second // between two runs
)

// Run renews the certificates that are due, until ctx ends. iwx-site saves and prints the failures of single sites. It
// has no pipe to the daemon, so it survives the daemon's death, and loses no certificate that is about to be issued.
func (r *Renewer) Run(ctx context.Context) error {
	tries := wait.Backoff{First: time.Minute, Max: 15 * time.Minute}
	for {
		var pause time.Duration
		err := daemon.Round(ctx, r.Log, "cannot renew site certificates", func(ctx context.Context) (err error) {
			if pause, err = r.untilRenewal(ctx); err != nil || pause > 0 {
				return err
			}
			renewErr := r.renewSites(ctx)
			if pause, err = r.untilRenewal(ctx); err != nil || pause > 0 {
				return err
			}
			pause = renewPause // another is due
			return renewErr
		})
		changed := r.Changed
		if err != nil {
			pause, changed = tries.Failed(0), nil // the state changes all the time
		} else {
			tries.Reset()
		}
		if _, err := wait.For(ctx, changed, pause); err != nil {
			return nil
		}
	}
}

// renewSites runs iwx-site renew.
func (r *Renewer) renewSites(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, renewLimit)
	defer cancel()
	return fault.Wrap(r.Tool(ctx, "iwx-site", "renew").Run(), "iwx-site renew")
}

// Tidy runs about once an hour until ctx ends. It rotates the PHP logs of sites, which are on the share.
// If the deletion of a site is unfinished, it runs iwx-site renew, which finishes it.
func (r *Renewer) Tidy(ctx context.Context) error {
	const every = time.Hour
	for wait.Sleep(ctx, wait.Jitter(every)) == nil {
		deleted := false
		_ = daemon.Round(ctx, r.Log, "cannot rotate the PHP logs", func(ctx context.Context) error {
			rows, err := r.Server.Store.Sites(ctx)
			if err != nil {
				return err
			}
			deleted = slices.ContainsFunc(rows, func(row state.SiteRow) bool { return row.Deleted })
			_, err = input.Wait(ctx, func() (none struct{}, err error) { // the share may hang
				for i := range rows {
					if s := &rows[i]; s.PHP != "" && !s.Deleted {
						err = errors.Join(err, phpfpm.Rotate(r.Server.Root, &s.Site))
					}
				}
				return none, err
			})
			return err
		})
		if deleted {
			_ = daemon.Try(ctx, r.Log, "cannot finish deleting sites", r.renewSites)
		}
	}
	return nil
}

// untilRenewal returns the time until a certificate is due, but a minute at most, as somebody may set
// the clock; 0 if one is due.
func (r *Renewer) untilRenewal(ctx context.Context) (time.Duration, error) {
	now := r.Server.Now()
	next, found, err := r.Server.Store.ACMENext(ctx, r.Server.LatestConfig().ACME.Directory, now)
	if err != nil || !found {
		return time.Minute, err
	}
	return min(max(next.Sub(now), 0), time.Minute), nil
}
