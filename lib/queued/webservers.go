package queued

import (
	"context"
	"errors"
	"time"

	"iwx/lib/site/phpfpm"
	"iwx/lib/site/vhost"
)

// phpEvery is the interval in which the daemon looks for sites whose version of PHP was removed.
const phpEvery = 5 * time.Second

// watchPHP moves sites whose version of PHP was removed to a newer PHP-FPM. It checks at intervals until ctx
// ends.
func (d *daemonBase) watchPHP(ctx context.Context) error {
	pause := func(err error) time.Duration {
		if err != nil {
			return time.Minute
		}
		return phpEvery
	}
	return d.repeat(ctx, "cannot switch sites whose PHP version was removed to another version", pause, func(ctx context.Context) error {
		sites, err := d.limiter().ReplacePHP(ctx)
		if err == nil && sites > 0 {
			d.log.Info("switched sites whose PHP version was removed to a newer version", "sites", sites)
		}
		return err
	})
}

// pipesPause is the time for which a customer can block workers of Apache with a named pipe. A
// check takes about a millisecond.
const pipesPause = time.Second

// watchPipes frees workers of Apache that hang on a named pipe, until ctx ends. A request for a named pipe in
// a site blocks a worker for ever, so one customer could stop all sites with some hundred requests.
func (d *daemonBase) watchPipes(ctx context.Context) error {
	return d.repeat(ctx, "cannot unblock web server workers", func(error) time.Duration { return pipesPause }, func(context.Context) (err error) {
		for _, web := range vhost.Find(d.Root) {
			paths, failed := web.FreeWorkers()
			if len(paths) > 0 {
				d.log.Warn("unblocked web server workers that were stuck on a named pipe", "program", web.Name, "path", paths[0], "workers", len(paths))
			}
			err = errors.Join(err, failed)
		}
		return err
	})
}

// limitBusySites refuses requests to sites whose PHP is too slow for them, until ctx ends.
func (d *daemonBase) limitBusySites(ctx context.Context) error {
	limiter := phpfpm.Limiter{Root: d.Root}
	logged := map[string]time.Time{}
	mayLog := func(about string) bool { // once a minute
		now := d.ctx.Now()
		if now.Sub(logged[about]) < time.Minute {
			return false
		}
		logged[about] = now
		return true
	}
	pause := func(error) time.Duration {
		if limiter.Waiting() {
			return time.Second / phpfpm.LimitsPerSecond
		}
		return time.Second
	}
	return d.repeat(ctx, "cannot limit PHP requests", pause, func(context.Context) error {
		refused, err := limiter.Limit()
		for domain, n := range refused {
			if mayLog(domain) {
				d.log.Warn("a site's PHP cannot keep up; excess requests get status 503", "site", domain)
			}
			err = errors.Join(err, phpfpm.RecordRefusals(d.Refused, domain, n, d.ctx.Now()))
		}
		if err != nil && !mayLog("") {
			return nil
		}
		return err
	})
}
