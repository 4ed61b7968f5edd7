// Package conversions lists the one-time conversions of what earlier releases have stored, and runs those that a daemon
// can do in the background. Code that merely reads an old format is not listed: it stays with the reader.
package conversions

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"iwx/lib/local"
)

// A conversion has either run or where.
type conversion struct {
	what string

	// run converts what is due, and returns how many things that were. Repeating it is safe.
	run func(context.Context, *local.Server) (int, error)

	// waits says that run can find something later, and is called in every round.
	waits bool

	// where names the function of a conversion that must be part of something else, as "FILE FUNCTION" below lib.
	where string
}

// all returns the conversions. Each stays as long as the release that needs it is listed in CONTRIBUTING.md.
func all() []conversion {
	return []conversion{
		// When a state is opened, also that in a backup.
		{what: "the tables of an earlier schema, by the files in state/migration", where: "state/migrate.go migrate"},
		{what: "the deleted sites in the baseline, into a table of their own", where: "state/former.go recordFormerSites"},
		{what: "the managers of version 0.2.3036 and earlier, which had no ID", where: "state/migrate_servers.go identifyServers"},
		{what: "the pushes in the log, into an index", where: "state/push.go indexEarlierPushes"},
		{what: "the pushes with contents, into rules and versions of tracked files", where: "ops/queue/tracked/adopt.go adopt"},

		// Before any zone is read, since the result depends on the settings and the template.
		{what: "zones, so that they give the same answers under today's rules", where: "desired/zonestate/zonestate.go upgrade"},

		// At a node's first poll.
		{what: "the key for zone transfers that all nodes of the first release knew", where: "state/await.go SaveSyncState"},

		// When iwx-sited starts, before anybody can deploy another release.
		{what: "web applications without a record of their working release", where: "site/supervisor/trial.go scheduleUnrecorded"},

		// On each server with sites, by Runner.
		{what: "the settings of sshd, which trusted the keys in users' homes", run: confineUsers},
		{what: "the units of sites", run: refreshUnits},
		{what: "the options of the sites' mount units", run: refreshMountUnits},
		{what: "sites whose shared PHP-FPM was removed, to masters of their own", run: rescueSharedPools, waits: true},

		// When a server applies its profile.
		{what: "files and settings of rspamd that iwx no longer writes", where: "mail/mailserver/filter.go formerFiles"},

		// When the administrator asks, since customers or visitors can notice; see iwx-upgrade(7).
		{what: "the site directories of the first release, to a home inside them", where: "site/account/convert.go moveToHome"},
		{what: "pools in the distribution's PHP-FPM, to masters of their own", where: "site/phpfpm/shared.go RemoveSharedPools"},
		{what: "mail records that version 0.1 copied into zones, to generated ones", where: "state/zone.go SetMailCopied"},
		{what: "virtual IPs that were published by default, to the rule for new ones", where: "desired/published.go ReleaseKept"},
	}
}

// Runner runs the conversions on a server.
type Runner struct {
	Server *local.Server
	Log    *slog.Logger

	done map[string]bool
}

// Run does one round: it runs each conversion that has not succeeded since the daemon started, or that waits.
func (r *Runner) Run(ctx context.Context) error { return r.run(ctx, all()) }

func (r *Runner) run(ctx context.Context, list []conversion) error {
	if r.done == nil {
		r.done = map[string]bool{}
	}
	var failures []error
	for _, c := range list {
		if c.run == nil || r.done[c.what] {
			continue
		}
		count, err := c.run(ctx, r.Server)
		if err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", c.what, err))
			continue
		}
		if count > 0 {
			r.Log.Info("converted what an earlier release has stored", "what", c.what, "count", count)
		}
		r.done[c.what] = !c.waits
	}
	return errors.Join(failures...)
}
