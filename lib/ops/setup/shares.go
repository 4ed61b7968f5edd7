package setup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/cluster/join"
	"iwx/lib/cluster/prereq"
	"iwx/lib/converge/storage"
	"iwx/lib/converge/storage/squash"
	"iwx/lib/local"
	"iwx/lib/local/teardown"
	"iwx/lib/site/account"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// PlanShares checks that the manager can export these directories, and returns the step that adds them to its settings.
// It adds them to here.Config at once, so that the preflight checks cover them.
func (here *Host) PlanShares(dirs []string) (Step, error) {
	dirs = lists.Map(dirs, filepath.Clean)
	known := here.Config.Storage.Paths()
	dirs = lists.Filter(dirs, func(dir string) bool { return !slices.Contains(known, dir) })
	add := func(file *conf.File) error {
		for _, dir := range dirs {
			if err := file.AddShare(dir); err != nil {
				return err
			}
		}
		return nil
	}
	step := Step{
		what: "share " + strings.Join(dirs, " "),
		done: func() (bool, error) { return len(dirs) == 0, nil },
		do: func() (err error) {
			here.Config, _, err = here.ChangeSettings(here.Ctx, add)
			return err
		},
	}
	if len(dirs) == 0 {
		return step, nil
	}
	if !here.Config.Storage.Enabled || here.Config.Storage.Server != "" {
		err := fault.New(fault.Usage, "cannot share %s: the settings do not let this server export shares", dirs[0])
		return step, fault.Hint(err, "see [storage] in %s, and iwx-storage(7)", here.Paths.Config)
	}
	file, err := local.ReadSettings(here.Ctx, here.Paths)
	if err != nil {
		return step, err
	}
	if err := add(file); err != nil {
		return step, err
	}
	config, err := file.Config()
	if problems, invalid := errors.AsType[conf.Problems](err); invalid {
		for i := range problems { // The lines are those of a text that was not written.
			problems[i].Line = 0
		}
		return step, fault.WithCode(problems, fault.Usage)
	}
	if err != nil {
		return step, err
	}
	for _, dir := range dirs {
		if err := storage.CheckShare(here.inRoot("/"), dir); err != nil {
			return step, err
		}
		if err := here.checkNoMountsBelow(dir); err != nil {
			return step, err
		}
	}
	if here.Identity != nil { // For a new manager, this is a preflight check.
		if err := (squash.Manager{Root: here.Root, Storage: config.Storage}).CheckAll(here.Ctx); err != nil {
			return step, err
		}
	}
	here.Config = config
	return step, nil
}

// checkNoMountsBelow fails if something is mounted inside a future share. An export ends there, so the nodes would see
// an empty directory, and what they wrote to it would be hidden on the manager. A user's own FUSE mount does not count.
func (here *Host) checkNoMountsBelow(share string) error {
	mounts, err := host.ReadMounts(host.Mountinfo)
	if err != nil {
		return err
	}
	for _, mount := range mounts {
		below, isBelow := strings.CutPrefix(mount.Path, here.inRoot(share)+"/")
		if !isBelow || strings.HasPrefix(mount.Type, "fuse.") {
			continue
		}
		err := fault.New(fault.Failed, "cannot share %s: the nodes would not see what is mounted at %s", share, filepath.Join(share, below))
		return fault.Hint(err, "mount that outside %s, share it too, and leave a symbolic link in its place", share)
	}
	return nil
}

// asideSuffix ends the new name of a directory that has made room for a share.
const asideSuffix = ".local"

// inRoot returns where a path of this server is, which differs only with --root.
func (here *Host) inRoot(path string) string { return filepath.Join("/", here.Root, path) }

// checkMountPoint fails if something is in the way of a share.
func (here *Host) checkMountPoint(share string) error {
	var mounts host.Mounts
	if !here.Sandboxed() {
		var err error
		if mounts, err = host.ReadMounts(host.Mountinfo); err != nil {
			return err
		}
	}
	return storage.CheckMountPoint(here.inRoot("/"), mounts, storage.Mount{Path: share})
}

// checkMountPoints fails if something is in the way of the shares. With moveAside, it accepts files that can be moved.
func (here *Host) checkMountPoints(shares []string, moveAside bool) error {
	var occupied []error
	for _, share := range shares {
		err := here.checkMountPoint(share)
		switch {
		case err == nil:
		case !errors.Is(err, storage.ErrNotEmpty):
			return err
		case !moveAside:
			occupied = append(occupied, errors.New(fault.Message(err)))
		case !atomicfile.IsMissing(here.inRoot(share + asideSuffix)):
			err := fault.New(fault.Failed, "cannot move %s aside: %s already exists", share, share+asideSuffix)
			return fault.Hint(err, "rename %s, then run this command again", share+asideSuffix)
		}
	}
	if occupied == nil {
		return nil
	}
	return fault.Hint(errors.Join(occupied...), "to keep the files in DIR%s, repeat the command with --move-aside", asideSuffix)
}

// moveAside renames the mount points that have files, and changes the homes of the users who live there. Repeating it
// completes an interrupted run.
func (here *Host) moveAside(shares []string) error {
	for _, share := range shares {
		if errors.Is(here.checkMountPoint(share), storage.ErrNotEmpty) {
			if err := here.renameMountPoint(share); err != nil {
				return err
			}
			here.Notef("moved %s to %s", share, share+asideSuffix)
		}
		if err := here.followHomes(share); err != nil {
			return err
		}
	}
	return nil
}

// noteAside records the directories that moveAside has made, so that leaving can name them.
func (here *Host) noteAside(shares []string) error {
	for _, share := range shares {
		dir := here.inRoot(share + asideSuffix)
		if atomicfile.IsMissing(dir) {
			continue
		}
		if err := here.NoteForReset(teardown.Aside, dir); err != nil {
			return err
		}
	}
	return nil
}

// renameMountPoint gives a directory its new name, and leaves an empty one in its place.
func (here *Host) renameMountPoint(share string) error {
	dir := here.inRoot(share)
	if err := atomicfile.RenameNew(dir, dir+asideSuffix); err != nil {
		return fmt.Errorf("move %s aside: %w", share, err)
	}
	return atomicfile.MkdirAll(dir, 0o755)
}

// followHomes gives each ordinary user whose home was moved out of a share's way the new path. Otherwise the
// administrator's SSH keys would be lost. System users such as www-data keep their homes on the share.
func (here *Host) followHomes(share string) error {
	const homeField = 5 // in passwd(5)
	users, err := host.ReadEntries(here.Passwd)
	if err != nil {
		return err
	}
	for _, user := range users {
		uid, _ := user.ID()
		if uid < host.FirstUID || uid > host.LastUID || len(user) <= homeField {
			continue
		}
		below, onShare := strings.CutPrefix(filepath.Clean(user[homeField]), share+"/")
		if !onShare {
			continue
		}
		home := filepath.Join(share+asideSuffix, below)
		info, err := os.Stat(here.inRoot(home))
		if err != nil {
			continue
		}
		if owner, _ := atomicfile.Owner(info); owner != int(uid) { // A user from the manager may have a home of that name.
			continue
		}
		if err := (account.Accounts{Root: here.Root}).SetHome(here.Ctx, user[0], home); err != nil {
			return fault.Hint(err, "before you log out, run this command again: %s cannot log in with a key until then", user[0])
		}
		here.Notef("the home of %s is now %s", user[0], home)
	}
	return nil
}

// freeMountPoints moves aside what is in the way of the shares in a member's profile.
func (here *Host) freeMountPoints(dryRun bool) error {
	saved, err := here.Store.Profile().Load(here.Ctx)
	if err != nil {
		return err
	}
	shares := lists.Map(storage.MountsOf(saved.Desired.Document), func(m storage.Mount) string { return m.Path })
	if err := here.checkMountPoints(shares, true); err != nil {
		return err
	}
	if !dryRun {
		defer daemon.Poke(here.Run)
		if err := here.moveAside(shares); err != nil {
			return err
		}
		return here.noteAside(shares)
	}
	here.printMoves(shares)
	return nil
}

// previewMountPoints does for a dry run what the join does with the mount points. Only the manager knows the shares, so
// this needs a token.
func (here *Host) previewMountPoints(token *join.Token, o NodeOptions) error {
	if slices.Contains(o.Ignore, prereq.NameStorage) {
		return nil
	}
	if token == nil {
		here.Notef("to check the mount points of the manager's shares too, pass the token")
		return nil
	}
	shares, err := here.askShares(token)
	if err != nil {
		here.Warnf("the mount points of the manager's shares were not checked: %s", fault.Message(err))
		return nil
	}
	if err := here.checkMountPoints(shares, o.MoveAside); err != nil {
		return err
	}
	here.printMoves(shares)
	return nil
}

// printMoves prints what moveAside would rename.
func (here *Host) printMoves(shares []string) {
	for _, share := range shares {
		if errors.Is(here.checkMountPoint(share), storage.ErrNotEmpty) {
			here.Printf("would move %s to %s\n", share, share+asideSuffix)
		}
	}
}
