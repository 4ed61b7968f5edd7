package local

import (
	"context"
	"errors"
	"io/fs"
	"os"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
)

// WriteSettings replaces the text of iwx.toml. The file keeps its mode and owner. A new one is for root alone: it can
// have passwords.
func WriteSettings(path string, text []byte) error { return writeLike(path, path, text) }

// writeLike writes text to path with the mode and owner of the file other, or with mode 0600 if that is
// missing.
func writeLike(other, path string, text []byte) error {
	info, err := os.Stat(other)
	if errors.Is(err, fs.ErrNotExist) {
		return atomicfile.Write(path, text, 0o600)
	}
	if err != nil {
		return err
	}
	uid, gid := atomicfile.Owner(info)
	return atomicfile.WriteAs(path, text, info.Mode().Perm(), uid, gid)
}

// PutSettingsBack writes text, the lost manager's iwx.toml, to path, and keeps the present file, if there is one, as
// path.old. It does nothing if text is "", which means unknown, or if the file has that text already.
func PutSettingsBack(c interface{ Notef(string, ...any) }, path, text string) error {
	present, err := os.ReadFile(path)
	missing := errors.Is(err, fs.ErrNotExist) // iwx.toml is optional
	if err != nil && !missing {
		return err
	}
	if text == "" || text == string(present) {
		return nil
	}
	note := path + " was restored from the lost manager"
	if !missing {
		if err := writeLike(path, path+".old", present); err != nil {
			return err
		}
		note += "; the version from the backup is " + path + ".old"
	}
	if err := WriteSettings(path, []byte(text)); err != nil {
		return err
	}
	c.Notef("%s", note)
	c.Notef("hint: run systemctl reload iwx-queued to apply the settings")
	return nil
}

// InheritSettings returns text, the iwx.toml of a manager that this server replaces, with this server's own settings
// from the file at path; see conf.Inherit. If that fails, it warns and returns text, since a takeover must go on.
func InheritSettings(c interface{ Warnf(string, ...any) }, path, text string) string {
	own, err := atomicfile.ReadText(path)
	var result []byte
	if err == nil {
		result, err = conf.Inherit(path, []byte(text), []byte(own))
	}
	if err != nil {
		c.Warnf("the manager's settings replace this server's own: %s", fault.Message(err))
		return text
	}
	return string(result)
}

// RecoverSettings is PutSettingsBack for this manager. If it is a promoted standby, it keeps its own settings.
func (s *Server) RecoverSettings(ctx context.Context, text string) error {
	takeover, err := s.Store.Takeover(ctx)
	if err != nil {
		return err
	}
	if text != "" && takeover != nil && takeover.Node != "" {
		text = InheritSettings(s, s.Paths.Config, text)
	}
	return PutSettingsBack(s, s.Paths.Config, text)
}
