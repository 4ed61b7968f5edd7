package setup

import (
	"path/filepath"

	"iwx/lib/cluster/statebackup"
	"iwx/lib/ops/users/crontabs"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
)

// addCrontabs appends the crontabs of shared users to the files of a backup, by way of the directory work.
func (here *Host) addCrontabs(files []statebackup.File, work string) ([]statebackup.File, error) {
	set, err := crontabs.Collect(here.Ctx, here.Server)
	if err != nil { // A damaged passwd file must not leave the cluster without a backup.
		here.Warnf("the backup does not include the users' crontabs: %s", fault.Message(err))
		return files, nil
	}

	// An empty set tells the next manager that the last crontab has been removed since the standby's copy.
	if len(set.Crontabs) == 0 && !crontabs.WereCopied(here.Server) {
		return files, nil
	}
	path := filepath.Join(work, crontabs.FileName)
	if err := atomicfile.WriteJSON(path, set); err != nil {
		return nil, err
	}
	return addFile(files, crontabs.FileName, path)
}
