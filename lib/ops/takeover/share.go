package takeover

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/cluster/standby"
	"iwx/lib/converge"
	"iwx/lib/converge/storage"
	"iwx/lib/local"
	"iwx/lib/local/teardown"
	"iwx/lib/mail/mailserver"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/systemd"
)

// mount mounts the mirror's copies of the shares and the mailboxes at their paths, after it has
// unmounted the old manager's shares. It first loads the manager's settings into p.Config. Repeating it
// is safe.
func (p *promotion) mount() error {
	config, err := conf.Load(p.Ctx, p.Paths.Config)
	if err != nil {
		return err
	}
	p.Config = config
	p.beginReplica()
	shares := ownShares(&config)
	if err := p.pauseViews(p.Ctx, shares); err != nil {
		return err
	}
	if err := p.replaceShares(shares); err != nil {
		return err
	}
	return p.resumeViews()
}

// pauseViews keeps Apache off the shares while their mounts are replaced. Promote resumes the views if a step fails.
func (p *promotion) pauseViews(ctx context.Context, shares []string) error {
	if p.Sandboxed() || slices.Equal(p.pausedShares, shares) {
		return nil
	}
	p.pausedShares = shares
	return fault.Hint(vhost.PauseViews(ctx, shares), "fix the cause, then: iwx-standby promote")
}

// resumeViews undoes pauseViews, also after Ctrl-C.
func (p *promotion) resumeViews() error {
	if err := vhost.ResumeViews(context.WithoutCancel(p.Ctx), p.pausedShares); err != nil {
		return fault.Hint(err, "fix the cause, then: iwx-standby promote")
	}
	p.pausedShares = nil
	return nil
}

// openUnfinished lets everybody pass through a share's copy if its first run has not ended, which leaves it root's alone.
// Any other mode is the administrator's, and may be all that protects the files inside.
func openUnfinished(files string) error {
	info, err := os.Stat(files)
	if err != nil {
		return err
	}
	uid, _ := atomicfile.Owner(info)
	if uid != os.Geteuid() || info.Mode().Perm() != 0o700 {
		return nil
	}
	return atomicfile.Permit(files, 0o111)
}

// replaceShares does the work of mount.
func (p *promotion) replaceShares(shares []string) error {
	if p.Config.Storage.Server == "" {
		if err := p.unmountShares(p.Ctx); err != nil {
			return err
		}
	}
	if revision, _, err := p.Store.MailRevision(p.Ctx); err != nil {
		return err
	} else if revision != "" {
		shares = append(shares, mailserver.Mailboxes)
	}
	var mounts []string
	for _, share := range shares {
		files := standby.Files(mirrorDir(p.Server), share)
		if err := os.MkdirAll(files, 0o755); err != nil { // it is missing if the mirror never ran; else its mode stays
			return err
		}
		if share != mailserver.Mailboxes {
			if err := openUnfinished(files); err != nil {
				return err
			}
		}
		take := p.writeMount
		if p.Sandboxed() {
			take = p.moveMirror
		}
		if err := take(files, share); err != nil {
			return fault.Hint(fmt.Errorf("the files of %s: %w", share, err), "fix the cause, then: iwx-standby promote")
		}
		mounts = append(mounts, storage.UnitName(share, "mount"))
	}
	if p.Sandboxed() || mounts == nil {
		return nil
	}
	if !p.reloadLater {
		if mounted, _ := systemd.IsActive(p.Ctx, mounts...); mounted {
			return nil
		}
	}
	// Something may have started the node's unit of that name again, which would wait for the old manager.
	err := p.enableWithManager(mounts)
	if err == nil {
		err = systemd.Do(p.Ctx, "restart", mounts...)
	}
	if err != nil {
		return fault.Hint(fmt.Errorf("shared files: %w", err), "fix the cause, then: iwx-standby promote")
	}
	return nil
}

// enableWithManager enables the mounts together with the manager's units, which serve starts. Each call of systemctl
// enable makes systemd reload all units, and clients are waiting.
func (p *promotion) enableWithManager(mounts []string) error {
	if !p.HasSystemd() {
		return systemd.Do(p.Ctx, "enable", mounts...)
	}
	balancing, err := p.Store.Balancing(p.Ctx)
	if err != nil {
		return err
	}
	units := managerUnits(&balancing)
	for _, unit := range units {
		if err := p.NoteForReset(teardown.Unit, unit); err != nil {
			return err
		}
	}
	if p.reloadLater {
		return systemd.Do(p.Ctx, "enable --no-reload", append(units, mounts...)...)
	}
	return systemd.Do(p.Ctx, "enable", append(units, mounts...)...)
}

// unmountShares removes the NFS mounts that this server has made as a node.
func (p *promotion) unmountShares(ctx context.Context) error {
	journal := p.Store.Profile()
	saved, err := journal.Load(ctx)
	if err != nil {
		return err
	}
	mounter, _ := p.Converger().Appliers[storage.KindMount].(*storage.Mounter)
	if mounter == nil {
		return nil
	}
	mounter.NoReload = true // systemd reloads when the path gets its next unit
	if p.IsManager() {      // their server is gone, which would take seconds to find out
		mounter.Health = assumeHung
		if len(p.Config.Storage.Paths()) == 1 { // The reload for a second share would unload the first one's unit.
			mounter.Successor = func(share string) string {
				p.reloadLater = true
				return mirrorUnit(standby.Files(p.Config.Standby.Directory, share), share)
			}
		}
	}
	for _, item := range saved.Begun {
		if item.Kind != storage.KindMount {
			continue
		}
		err := mounter.Remove(ctx, item)
		if err != nil && !p.IsManager() {
			// The manager has stopped serving the share, so a process that still uses it is no reason to keep it.
			// Detaching comes second because it reloads systemd while clients are waiting.
			mounter.Health = assumeHung
			err = mounter.Remove(ctx, item)
		}
		if err == nil {
			err = journal.End(ctx, item)
		}
		if err != nil {
			return fault.Hint(err, "fix the cause, then: iwx-standby promote")
		}
	}
	return nil
}

// assumeHung makes a storage.Mounter detach a share, even if it is in use.
func assumeHung(_ context.Context, m storage.Mount) converge.MountHealth {
	return converge.MountHealth{Path: m.Path, State: converge.MountHung}
}

// mirrorUnit returns the unit that mounts the mirror of a share in its place, now and at boot.
func mirrorUnit(files, share string) string {
	return `# Written by iwx-standby promote: this server has the share since it replaced the manager.
[Unit]
Description=Files of the cluster at ` + share + `
Documentation=man:iwx-cluster-setup(8)
RequiresMountsFor=` + files + `
Before=nfs-server.service

[Mount]
What=` + files + `
Where=` + share + `
Type=none
Options=bind
# The NFS server keeps the files of former clients open.
LazyUnmount=yes

[Install]
WantedBy=local-fs.target
`
}

// writeMount writes the unit that mounts the mirror of a share in its place.
func (p *promotion) writeMount(files, share string) error {
	name := storage.UnitName(share, "mount")
	path := filepath.Join(storage.UnitDir, name)
	// reset undoes the last note first, and needs the file to disable the unit.
	if err := p.NoteForReset(teardown.File, path); err != nil {
		return err
	}
	if err := p.NoteForReset(teardown.Unit, name); err != nil {
		return err
	}
	return atomicfile.Write(path, []byte(mirrorUnit(files, share)), 0o644)
}

// moveMirror replaces writeMount with --root, where nothing can be mounted: it renames files, the mirror of a
// share, to the share's path.
func (p *promotion) moveMirror(files, share string) error {
	to := filepath.Join(p.Root, share)
	if entries, err := atomicfile.ReadDir(to); len(entries) > 0 || err != nil {
		return err // it was moved already
	}
	if err := atomicfile.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		return err
	}
	if err := atomicfile.Remove(to); err != nil {
		return err
	}
	return os.Rename(files, to)
}

// CheckMounted fails if the manager s comes from a promotion that was interrupted before it had mounted the mirror.
func CheckMounted(ctx context.Context, s *local.Server) error {
	stored, err := s.Store.Takeover(ctx)
	if err != nil || stored == nil || stored.Node == "" || Phase(stored.Phase) != Installed {
		return err
	}
	shares := ownShares(&s.Config)
	if revision, _, err := s.Store.MailRevision(ctx); err == nil && revision != "" {
		shares = append(shares, mailserver.Mailboxes)
	}
	for _, share := range shares {
		text, _ := atomicfile.ReadText(filepath.Join(storage.UnitDir, storage.UnitName(share, "mount")))
		if !strings.Contains(text, "\nOptions=bind\n") || strings.Contains(text, "\nForceUnmount=") {
			return fault.Hint(fault.New(fault.Busy, "the promotion of this server has not mounted %s yet", share), "iwx-standby promote")
		}
	}
	return nil
}
