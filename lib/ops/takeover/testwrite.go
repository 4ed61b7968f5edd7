package takeover

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster/failover"
	"iwx/lib/database/replication"
	"iwx/lib/local"
	"iwx/lib/site/job"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
)

// testPatience is how long a check waits for its test writes. Slower ones count at a later check.
const testPatience = 2 * time.Second

// slowTask is work that may hang for ever. At most one run of it is under way.
type slowTask struct{ done <-chan error }

// start begins a run, unless the last one is still under way.
func (t *slowTask) start(do func() error) {
	if t.done == nil {
		t.done = panics.Start(do)
	}
}

// errHangs is the result of a slowTask that has not finished yet.
var errHangs = errors.New("it hangs")

// wait returns the result of the run, or errHangs if ctx ends first.
func (t *slowTask) wait(ctx context.Context) error {
	select {
	case err := <-t.done:
		t.done = nil
		return err
	case <-ctx.Done():
	}
	if len(t.done) == 0 {
		return errHangs
	}
	return t.wait(context.Background())
}

// testWriter makes the test writes by which the standby and the witness judge the manager.
type testWriter struct {
	tests map[string]*writeTest // by directory, or databaseTest
}

// databaseTest is the key of the test write to MariaDB.
const databaseTest = ""

// writeTest is the repeated test write to one place.
type writeTest struct {
	slowTask
	result   error         // of the last run that has finished
	finished time.Duration // by job.Clock; 0 if none has finished since all tests last passed
}

// run writes to each directory, and calls commit unless that is nil. It stores the outcome in v. The first directory is
// that of the state.
//
// Slow writes finish at different checks, so a result counts until the others are in, for up to failover.WriteSuspect.
func (w *testWriter) run(ctx context.Context, dirs []string, commit func() error, v *failover.Vitals) {
	places := slices.Clone(dirs)
	if commit != nil {
		places = append(places, databaseTest)
	}
	if w.tests == nil {
		w.tests = map[string]*writeTest{}
	}
	for _, place := range places {
		if w.tests[place] == nil {
			w.tests[place] = &writeTest{}
		}
		write := commit
		if place != databaseTest {
			write = func() error { return testDisk(place, dirs[0]) }
		}
		w.tests[place].start(write)
	}
	ctx, cancel := context.WithTimeout(ctx, testPatience)
	defer cancel()
	for _, place := range places {
		test := w.tests[place]
		err := test.wait(ctx)
		if !errors.Is(err, errHangs) {
			test.result, test.finished = err, job.Clock()
		} else if test.finished != 0 && job.Clock()-test.finished < failover.WriteSuspect {
			err = test.result
		}
		noteResult(v, place, err)
	}
	if v.Writes.Failure == "" {
		for _, test := range w.tests {
			test.finished = 0
		}
	}
}

// noteResult adds the result of one test write to v. The first disk that fails is the one that is named.
func noteResult(v *failover.Vitals, place string, err error) {
	target := "the manager's disk with " + place
	if place == databaseTest {
		target = "the manager's MariaDB"
		v.Writes.Commits = err == nil
		v.Busy = errors.Is(err, replication.ErrNotTested)
	}
	switch {
	case err == nil:
		return
	case errors.Is(err, errFull):
		v.Full = place
		return
	case errors.Is(err, errReadOnly):
		v.ReadOnly = cmp.Or(v.ReadOnly, place)
	}
	if v.Writes.Failure != "" {
		return
	}
	v.Writes.Disk = place != databaseTest
	v.Writes.Failure = "a test write to " + target + " hangs"
	if !errors.Is(err, errHangs) {
		v.Writes.Failure = "a test write to " + target + " fails (" + fault.Shorten(failover.ProblemOf(err).Reason, 200) + ")"
	}
}

// The states of a disk that have rules of their own.
var (
	errReadOnly = errors.New("it is read-only")
	errFull     = errors.New("it is full")
)

// testDisk writes a block to the disk with dir, and waits until it is stored. The file has no name, so nothing is left
// behind. It skips a disk that another test covers because it also has the directory state.
func testDisk(dir, state string) error {
	disk, err := host.FilesystemOf(dir)
	if err == nil && !disk.Local || dir != state && onSameDisk(dir, state) {
		return nil
	}
	if host.IsReadOnly(dir) {
		return errReadOnly
	}
	if err == nil && disk.Full() {
		return errFull
	}
	err = writeBlock(dir)
	errno, isErrno := errors.AsType[syscall.Errno](err)
	switch {
	case !isErrno:
		return err
	case errno == unix.ENOSPC, errno == unix.EDQUOT:
		return errFull
	case errno == unix.ENOENT, errno == unix.EOPNOTSUPP, errno == unix.EPERM, errno == unix.EMFILE, errno == unix.ENFILE:
		return nil // These say nothing about the disk.
	}
	return errno
}

func onSameDisk(a, b string) bool {
	var first, second unix.Stat_t
	return unix.Stat(a, &first) == nil && unix.Stat(b, &second) == nil && first.Dev == second.Dev
}

func writeBlock(dir string) error {
	file, err := os.OpenFile(dir, os.O_WRONLY|unix.O_TMPFILE, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err := file.WriteString("iwx test write\n"); err != nil {
		return err
	}
	return file.Sync()
}

// vitalDirectories returns the directories of the state, MariaDB and the shares, in that order.
func vitalDirectories(s *local.Server, shares []string) []string {
	dirs := lists.AppendNew([]string{s.Lib}, replication.ReplicaOf(s).Directories()...)
	for _, share := range shares {
		dirs = lists.AppendNew(dirs, filepath.Join("/", s.Root, share))
	}
	return dirs
}

// checkDisks returns a directory on a read-only disk and one on a full disk, among vitalDirectories. It writes nothing.
func checkDisks(s *local.Server, shares []string) (readOnly, full string) {
	for _, dir := range vitalDirectories(s, shares) {
		disk, err := host.FilesystemOf(dir)
		switch {
		case err == nil && !disk.Local:
		case host.IsReadOnly(dir):
			readOnly = cmp.Or(readOnly, dir)
		case err == nil && disk.Full():
			full = cmp.Or(full, dir)
		}
	}
	return readOnly, full
}
