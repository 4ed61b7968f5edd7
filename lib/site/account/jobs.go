package account

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/process"
)

// crontabDirs returns the directories of crontabs, of Debian and of Red Hat.
func crontabDirs() []string { return []string{"var/spool/cron/crontabs", "var/spool/cron"} }

// asidePrefix returns the beginning of the names of jobs that are set aside. cron(8) and atd(8)
// ignore such names.
func asidePrefix(spec *site.Spec) string { return ".iwx-" + spec.User + "." }

// setJobsAside renames the crontab and the at jobs of a site's user, so that they do not run.
// Repeating it is safe.
func (a Accounts) setJobsAside(spec *site.Spec) error {
	aside := asidePrefix(spec)
	var errs []error
	for _, dir := range crontabDirs() {
		path := filepath.Join(a.Root, "/", dir, spec.User)
		owner, err := ownerOfFile(path)
		if err != nil || owner != 0 && owner != spec.UID {
			errs = append(errs, err)
			continue
		}
		// cron(8) also runs a crontab that belongs to root. Give it to the site's id, so that a later user
		// with the same name does not get it back.
		errs = append(errs, os.Lchown(path, int(spec.UID), -1), os.Rename(path, filepath.Join(filepath.Dir(path), aside+"crontab")))
	}
	errs = append(errs, a.atJobs(spec, func(dir, name string) error {
		if strings.HasPrefix(name, ".") || strings.HasPrefix(name, "=") { // set aside already, or running
			return nil
		}
		return os.Rename(filepath.Join(dir, name), filepath.Join(dir, aside+name))
	}))
	return joinJobs(errs)
}

// bringJobsBack gives the crontab and the at jobs that setJobsAside has renamed their names back, so that
// they run again. A crontab that the user has got since then stays.
func (a Accounts) bringJobsBack(spec *site.Spec) error {
	aside := asidePrefix(spec)
	var errs []error
	for _, dir := range crontabDirs() {
		path := filepath.Join(a.Root, "/", dir, aside+"crontab")
		owner, err := ownerOfFile(path)
		if err == nil && owner == spec.UID {
			err = atomicfile.RenameNew(path, filepath.Join(filepath.Dir(path), spec.User))
		}
		errs = append(errs, err)
	}
	hasAtJobs := false
	errs = append(errs, a.atJobs(spec, func(dir, name string) error {
		former, found := strings.CutPrefix(name, aside)
		if !found {
			return nil
		}
		hasAtJobs = true
		return atomicfile.RenameNew(filepath.Join(dir, name), filepath.Join(dir, former))
	}))
	if hasAtJobs {
		// atd(8) sleeps until the next job that it knows. Wake it, as at(1) does.
		pid, _ := host.ReadPID(filepath.Join(a.Root, "/run/atd.pid"))
		if p, err := process.Get(pid); err == nil && p.Name == "atd" {
			_ = unix.Kill(pid, unix.SIGHUP)
		}
	}
	return joinJobs(errs)
}

// atJobs calls do for each at job that belongs to a site's user.
func (a Accounts) atJobs(spec *site.Spec, do func(dir, name string) error) error {
	var errs []error
	for _, name := range []string{"var/spool/cron/atjobs", "var/spool/at"} { // of Debian, of Red Hat
		dir := filepath.Join(a.Root, "/", name)
		entries, err := os.ReadDir(dir)
		errs = append(errs, err)
		for _, e := range entries {
			if owner, err := ownerOfFile(filepath.Join(dir, e.Name())); err == nil && owner == spec.UID {
				errs = append(errs, do(dir, e.Name()))
			}
		}
	}
	return joinJobs(errs)
}

// ownerOfFile returns the owner of a regular file. It fails with fs.ErrNotExist for anything else.
func ownerOfFile(path string) (uint32, error) {
	info, err := os.Lstat(path)
	if err != nil {
		return 0, err
	}
	if !info.Mode().IsRegular() {
		return 0, fs.ErrNotExist
	}
	return info.Sys().(*syscall.Stat_t).Uid, nil
}

// joinJobs joins errors, except those of missing files, since jobs end at any time, and of names that
// exist: the user has a new job of that name.
func joinJobs(errs []error) error {
	return errors.Join(slices.DeleteFunc(errs, func(err error) bool {
		return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrExist)
	})...)
}
