package sqlitecopy

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
)

// The verbs of iwx-backup sqlite, which is the helper process.
const (
	VerbGet   = "get"
	VerbCheck = "check"
)

// job is the input of a helper process.
type job struct {
	File []byte // JSON would change a string that is not UTF-8.
	As   identity

	IsWAL    bool
	IsClosed bool  // Take no locks, since the caller notices changes.
	Room     int64 // the largest copy, in bytes
}

// identity is the user and the groups of a helper process. Nobody's IDs stand in for those of root.
type identity struct{ UID, GID, DirGID uint32 }

// outcome is the answer of a helper process.
type outcome struct {
	Damage, Error string
	NoRoom        bool
}

// The file descriptors of a helper process that makes a copy.
const (
	directoryFD = 3
	copyFD      = 4
)

// run has a helper process do the job for a database of size bytes. files become directoryFD and copyFD.
func (j job) run(ctx context.Context, verb string, size int64, files ...*os.File) error {
	input, err := json.Marshal(j)
	if err != nil {
		return err
	}
	const slowest = 1 << 20 // bytes per second
	ctx, cancel := fault.WithTimeout(ctx, time.Minute+time.Duration(size/slowest)*time.Second, "SQLite")
	defer cancel()
	cmd := command.Tool(ctx, "", "iwx-backup", "sqlite", verb)
	cmd.Stdin, cmd.ExtraFiles = bytes.NewReader(input), files
	command.StopWith(cmd, syscall.SIGKILL, time.Second)
	output, err := command.Capture(cmd)
	if ctx.Err() != nil {
		return fault.ExplainTimeout(ctx, ctx.Err())
	}
	var result outcome
	if err == nil {
		err = json.Unmarshal(output, &result)
	}
	switch {
	case err != nil:
		return fault.Errorf("iwx-backup sqlite %s: %w", verb, err)
	case result.NoRoom:
		return ErrNoRoom
	case result.Damage != "":
		return fmt.Errorf("%w (%.120q)", ErrDamaged, result.Damage)
	case result.Error != "":
		return errors.New(fault.Shorten(result.Error, 200))
	}
	return nil
}
