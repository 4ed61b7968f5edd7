package crontabs

import (
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"

	"iwx/lib/cluster"
	"iwx/lib/sys/atomicfile"
)

// Share is the name under which the standby asks for the manager's Set, in JSON.
const Share = "crontabs"

// Copy fetches the manager's crontabs into the directory of the standby's mirror. The caller holds the mirror's lock.
func Copy(mirror string, open func(share string) (io.ReadWriteCloser, error)) error {
	conn, err := open(Share)
	if cluster.ReasonOf(err) == cluster.RefusedMalformed { // The manager's version does not pass them on.
		return nil
	}
	if err != nil {
		return err
	}
	defer conn.Close()
	var set Set
	if err := json.NewDecoder(conn).Decode(&set); err != nil {
		return fmt.Errorf("cannot read the manager's crontabs: %w", err)
	}
	path := filepath.Join(mirror, FileName)
	if len(set.Crontabs) == 0 && atomicfile.IsMissing(path) {
		return nil
	}

	// The file stays when the last crontab is removed, since the last backup may still have that.
	return atomicfile.WriteJSON(path, set)
}
