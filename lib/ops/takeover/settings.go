package takeover

import (
	"slices"

	"iwx/lib/cluster/statebackup"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/sys/atomicfile"
)

// keepOwnSettings puts the settings that belong to this server into the iwx.toml that it is about to install. If the
// manager had no such file, this server's other settings must go too, as they could name other shares than the cluster
// has. A copy of them is kept then.
func (p *promotion) keepOwnSettings() error {
	path := p.Paths.Config
	manager, err := atomicfile.ReadText(p.backup.Path(setup.BackupConfig))
	if err != nil {
		return err
	}
	own, err := atomicfile.ReadText(path)
	if err != nil {
		return err
	}
	text := local.InheritSettings(p, path, manager)
	if p.backup.hasOwnSettings(p.Host) && own != text {
		if err := atomicfile.Write(path+".old", []byte(own), 0o600); err != nil {
			return err
		}
		p.Notef("the manager had no iwx.toml, so the cluster has the default settings; this server's file is now %s.old", path)
		if text == "" {
			return atomicfile.Remove(path)
		}
	}
	if text == manager {
		return nil
	}
	return p.backup.setSettings([]byte(text))
}

// setSettings replaces the iwx.toml that putInPlace installs.
func (u *unpacked) setSettings(text []byte) error {
	if !slices.ContainsFunc(u.Manifest.Files, func(f statebackup.Entry) bool { return f.Name == setup.BackupConfig }) {
		u.Manifest.Files = append(u.Manifest.Files, statebackup.Entry{Name: setup.BackupConfig})
	}
	return atomicfile.Write(u.Path(setup.BackupConfig), text, 0o600)
}
