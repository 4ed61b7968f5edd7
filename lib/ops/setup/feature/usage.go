package feature

import (
	"context"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/cluster/prereq"
	"iwx/lib/desired"
	"iwx/lib/dns/dnsitem"
	"iwx/lib/local"
	"iwx/lib/mail/mailitem"
	"iwx/lib/site/siteitem"
	"iwx/lib/state"
	"iwx/lib/sys/conf"
)

// InUse returns what this server's cluster uses. It goes only by what iwx has recorded, never by the installed
// programs: a part is in use once its feature is enabled, or the cluster has an object or a setting for it. A server
// outside a cluster uses nothing. If the state is unreadable, everything counts as used, so that no warning is lost.
func InUse(ctx context.Context, s *local.Server) prereq.Usage {
	switch {
	case s.Identity == nil:
		return prereq.Usage{}
	case s.IsManager():
		return InUseBy(ctx, s.Store, &s.Config)
	}
	usage, err := nodeUsage(ctx, s.Store)
	if err != nil {
		return prereq.Everything()
	}
	return usage
}

// InUseBy is InUse for a manager's state and settings, such as those in a backup.
func InUseBy(ctx context.Context, store *state.Store, config *conf.Config) prereq.Usage {
	usage, err := managerUsage(ctx, store, config)
	if err != nil {
		return prereq.Everything()
	}
	return usage
}

// enabledUsage returns what the enabled features announce. Nodes have their entries too.
func enabledUsage(ctx context.Context, store *state.Store) (prereq.Usage, error) {
	features, err := Enabled(ctx, store)
	has := func(name string) bool { return slices.Contains(features, name) }
	return prereq.Usage{
		Sites:     has("web") || has("php") || has("cache"),
		Mail:      has("mail"),
		Databases: has("database"),
		Snapshots: has("backups"),
	}, err
}

// managerUsage adds the objects and the settings of a manager to the enabled features.
func managerUsage(ctx context.Context, store *state.Store, config *conf.Config) (prereq.Usage, error) {
	usage, err := enabledUsage(ctx, store)
	if err != nil {
		return usage, err
	}
	hasSites, _, err := store.HasSites(ctx)
	if err != nil {
		return usage, err
	}
	mailDomains, _, err := store.CountMail(ctx)
	if err != nil {
		return usage, err
	}
	_, hasZones, err := store.ZonesRevision(ctx)
	if err != nil {
		return usage, err
	}
	balancing, err := store.Balancing(ctx)
	if err != nil {
		return usage, err
	}

	usage.Sites = usage.Sites || hasSites
	usage.Mail = usage.Mail || mailDomains > 0
	usage.Databases = usage.Databases || config.Database.Server != ""
	usage.Snapshots = usage.Snapshots || config.Backup.Repository != ""
	switch config.DNS.Provider {
	case "bind":
		usage.Zones = true
	case "": // Each site will get a zone.
		usage.Zones = hasZones || usage.Sites
	}
	for _, policy := range balancing.Policies {
		usage.Ports = append(usage.Ports, policy.Port)
	}
	return usage, nil
}

// nodeUsage adds the items of a node's profile to the enabled features. A node has neither the manager's objects nor
// its settings.
func nodeUsage(ctx context.Context, store *state.Store) (prereq.Usage, error) {
	usage, err := enabledUsage(ctx, store)
	if err != nil {
		return usage, err
	}
	profile, err := store.Profile().Load(ctx)
	if err != nil {
		return usage, err
	}
	for _, item := range profile.Desired.Items {
		switch item.Kind {
		case cluster.KindWeb:
			usage.Sites = true
		case mailitem.Kind:
			usage.Mail = true
		case siteitem.KindLocalhost:
			usage.Databases = true
		case dnsitem.Kind:
			usage.Zones = true
		}
	}
	watch, err := desired.Watched(profile.Desired.Document)
	usage.Ports = watch.Ports
	return usage, err
}
