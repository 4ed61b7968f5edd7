package account

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"strconv"

	"iwx/lib/site"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
)

// Owners returns the ids of a range that own files in the directories, as user or as group. With
// millions of files, it takes minutes. find(1) does the work: a process can be killed when the
// storage does not answer. It follows no links.
func Owners(ctx context.Context, dirs []string, uids site.UIDs) (owners map[uint32]bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	above, below := fmt.Sprintf("+%d", uids.First-1), fmt.Sprintf("-%d", uids.Last+1)
	cmd := command.New(ctx, "find", append(append([]string{"-P"}, dirs...),
		"-ignore_readdir_race", "-uid", above, "-uid", below, "-printf", `%U\n`, ",", "-gid", above, "-gid", below, "-printf", `%G\n`)...)
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, err
	}
	owners = map[uint32]bool{}
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		if id, err := strconv.ParseUint(lines.Text(), 10, 32); err == nil {
			owners[uint32(id)] = true
		}
	}
	if err := errors.Join(lines.Err(), cmd.Wait()); err != nil {
		return nil, fault.New(fault.Failed, "cannot search the shares for files left by deleted sites: %w", err)
	}
	return owners, nil
}
