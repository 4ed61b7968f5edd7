package appliers

import (
	"context"
	"path/filepath"
	"time"

	"iwx/lib/converge"
	"iwx/lib/converge/storage"
	"iwx/lib/desired"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/command"
	"iwx/lib/sys/host"
	"iwx/lib/sys/systemd"
)

// storageAppliers returns the appliers that export and mount the shares. There are none below another root directory.
func storageAppliers(s *local.Server, now func() time.Time) []desired.Applier {
	if s.Sandboxed() {
		return nil
	}
	exporter := &storage.Exporter{
		File: storage.ExportsFile, Table: storage.TableFile, Leases: storage.LeasesFile,
		Command: command.Run, Systemctl: systemd.Do,
		IsEnabled: func() bool { return systemd.IsWanted("", storage.ServerUnit) },
	}
	prober := desired.NewProber(now)
	mounter := &storage.Mounter{
		UnitDir: storage.UnitDir, KeyDir: filepath.Dir(s.State), Mountinfo: host.Mountinfo, Systemctl: systemd.Do,
		SourcePorts: storage.SourcePortsDir, Services: lb.Ports(lb.Services()), Client: storage.LocalClient(),
		Try: func(ctx context.Context, m storage.Mount) error {
			return storage.Try(ctx, command.Run, s.Run, m)
		},
		Admit: func(ctx context.Context, m storage.Mount) error {
			if s.IsManager() || m.Source == storage.Source(s.Identity.Manager.Addr().String(), m.Path) {
				return nil // Setup has tested it, or it is the manager's own.
			}
			return storage.Sharing{Command: command.Run, Dir: s.Run}.FromNewNode(ctx, m)
		},
		Health: func(ctx context.Context, m storage.Mount) converge.MountHealth {
			return prober.Check(ctx, []storage.Mount{m})[0]
		},
		CheckViews:   vhost.CheckViews,
		RestoreViews: vhost.RestoreViews,
		FetchKey:     func(ctx context.Context) (string, error) { return fetchCephKey(ctx, s, now) },
	}
	return []desired.Applier{
		{Kind: storage.KindExport, Applier: exporter, Limit: desired.UnitsLimit},
		{Kind: storage.KindMount, Applier: mounter, Limit: desired.UnitsLimit},
	}
}
