// Package sitehost is what sites add to a server: the appliers of their items in its profile, and their conditions.
// Packages ops/appliers and ops/status collect these. Package ops/sites changes the sites themselves.
package sitehost

import (
	"context"
	"errors"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/database"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/ops/sites/reload"
	"iwx/lib/site"
	"iwx/lib/site/hidepid"
	"iwx/lib/site/localhost"
	"iwx/lib/site/realip"
	"iwx/lib/site/sftp"
	"iwx/lib/site/siteitem"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Appliers returns the appliers of the items that prepare a server for sites. turn may be nil, see reload.AskTurn.
func Appliers(s *local.Server, now func() time.Time, turn reload.AskTurn) []desired.Applier {
	limiter := reload.Limiter{Server: s, Now: now, Turn: turn}
	clientAddresses := &realip.Applier{Root: s.Root, Pending: s.Clients, Lock: limiter.Exclude}
	standardLocalhost := localhost.StandardApplier{Link: localhost.Link{Paths: s.Paths}}
	standardLocalhost.HasOwnData = func(ctx context.Context) (bool, error) { return hasOwnDatabases(ctx, s) }
	list := []desired.Applier{
		{Kind: cluster.KindWeb, Applier: reload.Limiter{Server: s, Now: now}, Limit: desired.UnitsLimit},
		{Kind: siteitem.KindClientAddress, Applier: clientAddresses, Limit: desired.UnitsLimit},
		{Kind: siteitem.KindLocalhost, Applier: localhost.Applier{Paths: s.Paths}, Limit: desired.UnitsLimit},
		{Kind: siteitem.KindStandardLocalhost, Applier: standardLocalhost, Limit: desired.UnitsLimit},
		{Kind: siteitem.KindPasswords, Applier: passwordApplier{s}, Limit: desired.UnitsLimit},
		{Kind: siteitem.KindSelfTest, Applier: desired.Passive[siteitem.SelfTest]{}},
	}
	if s.Sandboxed() {
		return list
	}
	hostKeys := desired.Applier{Kind: siteitem.KindHostKeys, Applier: sftp.Applier{Run: s.Run}, Limit: desired.UnitsLimit}
	processes := desired.Applier{Kind: siteitem.KindHiddenProcesses, Applier: hidepid.Applier{}}
	return append(list, hostKeys, processes)
}

// hasOwnDatabases reports whether this server's MariaDB has data, although it is not part of the cluster's replication.
func hasOwnDatabases(ctx context.Context, s *local.Server) (bool, error) {
	if atomicfile.Exists(host.StandbyOptions(s.Root)) {
		return false, nil
	}
	schemas, _, err := database.AtSocket(s).Schemas(ctx)
	if errors.Is(err, database.ErrAbsent) {
		return false, nil
	}
	return slices.ContainsFunc(schemas, func(schema database.Schema) bool { return schema.Used }), err
}

// passwordApplier is the converge.Applier of siteitem.KindPasswords.
type passwordApplier struct{ *local.Server }

func (a passwordApplier) Check(context.Context, converge.Item) (change string, err error) {
	if allowed, err := sftp.PasswordsAllowed(a.Root); allowed || err != nil {
		return "", err
	}
	return "let site users log in with their passwords", nil
}

func (a passwordApplier) Apply(ctx context.Context, _ converge.Item) error { return a.allow(ctx, true) }

func (a passwordApplier) Remove(ctx context.Context, _ converge.Item) error {
	return a.allow(ctx, false)
}

func (a passwordApplier) allow(ctx context.Context, allowed bool) error {
	lock, err := reload.LockSitesForApplier(ctx, a.Server)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := sftp.AllowPasswords(a.Root, allowed); err != nil {
		return err
	}
	here, err := a.Store.SitesHere(ctx)
	if err != nil {
		return err
	}
	specs := state.Specs(here)
	_, err = sftp.Put(ctx, a.Root, specs) // iwx-site check repeats its warning
	if err != nil || allowed {
		return err
	}
	return sftp.EndSessions(ctx, a.Root, lists.Filter(specs, func(s site.Spec) bool { return s.Password != "" }))
}
