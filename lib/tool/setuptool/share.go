package setuptool

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"iwx/lib/cluster/standby"
	"iwx/lib/converge/nfs"
	"iwx/lib/desired"
	"iwx/lib/local/teardown"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/systemd"
)

// takeShares has the mirror take the place of the mailboxes, and of the shares, which this server has
// mounted from the lost manager. Repeating it changes nothing.
func (h *thisServer) takeShares() error {
	config, err := conf.Load(h.c, h.Paths.Config)
	if err != nil {
		return err
	}
	h.Config = config
	directory := filepath.Join("/", h.Root, config.Standby.Directory)
	var shares []string
	if config.Storage.Server == "" {
		shares = config.Storage.Paths()
		if err := h.unmountShares(); err != nil {
			return err
		}
	}
	if revision, _, err := h.Store.MailRevision(h.c); err != nil {
		return err
	} else if revision != "" {
		shares = append(shares, mailserver.Mailboxes)
	}
	var mounts []string
	for _, share := range shares {
		files := standby.Files(directory, share)
		if err := os.MkdirAll(files, 0o755); err != nil { // it is missing if the mirror never ran; else its mode stays
			return err
		}
		if share != mailserver.Mailboxes { // a mirror whose first run did not end is root's alone
			if err := atomicfile.Permit(files, 0o111); err != nil {
				return err
			}
		}
		take := h.writeMount
		if h.HasRoot() {
			take = h.moveMirror
		}
		if err := take(files, share); err != nil {
			return fault.Hint(fmt.Errorf("the files of %s: %w", share, err), "fix the cause, then: iwx-cluster-setup promote")
		}
		mounts = append(mounts, nfs.UnitName(share, "mount"))
	}
	if h.HasRoot() || mounts == nil {
		return nil
	}
	if err := systemd.EnableNow(h.c, mounts...); err != nil {
		return fault.Hint(fmt.Errorf("the files of the sites: %w", err), "fix the cause, then: iwx-cluster-setup promote")
	}
	return nil
}

// unmountShares takes back the mounts of this server's time as a node.
func (h *thisServer) unmountShares() error {
	journal := h.Store.Profile()
	saved, err := journal.Load(h.c)
	if err != nil {
		return err
	}
	mounter := desired.Converger(h.Server, h.c.Now, slog.New(slog.DiscardHandler), nil).Appliers[nfs.KindMount]
	for _, item := range saved.Begun {
		if item.Kind != nfs.KindMount || mounter == nil {
			continue
		}
		err := mounter.Remove(h.c, item)
		if err == nil {
			err = journal.End(h.c, item)
		}
		if err != nil {
			return fault.Hint(err, "end what uses it, then: iwx-cluster-setup promote")
		}
	}
	return nil
}

// mirrorUnit returns the unit that mounts the mirror of a share in its place, now and at boot.
func mirrorUnit(files, share string) string {
	return `# Written by iwx-cluster-setup promote: this server has the share since it replaced the manager.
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

[Install]
WantedBy=local-fs.target
`
}

// writeMount writes the unit that mounts the mirror of a share in its place.
func (h *thisServer) writeMount(files, share string) error {
	name := nfs.UnitName(share, "mount")
	path := filepath.Join(nfs.UnitDir, name)
	for kind, target := range map[string]string{teardown.File: path, teardown.Unit: name} {
		if err := h.note(kind, target); err != nil {
			return err
		}
	}
	return atomicfile.Write(path, []byte(mirrorUnit(files, share)), 0o644)
}

// moveMirror puts the files there below a root directory, where nothing is mounted.
func (h *thisServer) moveMirror(files, share string) error {
	to := filepath.Join(h.Root, share)
	if entries, err := os.ReadDir(to); len(entries) > 0 || err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err // it was moved already
	}
	if err := atomicfile.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		return err
	}
	if err := os.Remove(to); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.Rename(files, to)
}
