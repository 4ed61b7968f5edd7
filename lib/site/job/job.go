package job

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Variables that the crontabs set for this program. The job does not get them.
const (
	LeaseVar = "IWX_LEASE" // path of the lease
	ShellVar = "IWX_SHELL" // shell of the job; "" for /bin/sh
	NameVar  = "IWX_JOB"   // name of the job's file in Dir
)

// Dir is the directory in the user's home with a file for each job. It is the same on all servers.
const Dir = ".iwx-jobs"

const sendmail = "/usr/sbin/sendmail" // as cron(8) runs it

// Main is iwx-job -c COMMAND, which cron(8) runs as its shell. It replaces this process with the real shell,
// and so does not return if the job runs. It returns 0 if the job is skipped: this server has no lease, the
// job still runs, or it was started in this minute already. Otherwise it returns the exit code of an error.
func Main(args, environ []string, stderr io.Writer, now func() time.Time) int {
	if len(args) != 3 || args[1] != "-c" {
		fmt.Fprintln(stderr, "usage: iwx-job -c COMMAND\nhint: this program is run by cron(8); see iwx-job(8)")
		return 2
	}
	if err := start(args[2], environ, now); err != nil {
		fmt.Fprintf(stderr, "iwx-job: the job was not started: %v\n", err)
		return 1
	}
	return 0
}

// start replaces this process with a shell that runs command. It returns nil instead if the job must not run
// now: this server lacks the lease to run jobs, the job still runs on any server, or it was started in this
// minute already. environ has the variables of the crontab.
func start(command string, environ []string, now func() time.Time) error {
	get := func(name string) (value string, set bool) {
		for _, v := range environ {
			if value, set = strings.CutPrefix(v, name+"="); set {
				return value, true
			}
		}
		return "", false
	}
	lease, _ := get(LeaseVar)
	if ReadLease(lease).Until == 0 {
		return nil
	}

	joinSlice()

	// Lock the file of the job, and write the minute to it: that in which cron started the job, since
	// the share may take long to answer. The lock ends with the last process of the job, which inherits
	// the file: it is opened without O_CLOEXEC.
	minute := now().UTC().Format("2006-01-02T15:04Z\n")
	home, _ := get("HOME")
	name, _ := get(NameVar)
	path := filepath.Join(home, Dir, name)
	if err := os.Mkdir(filepath.Join(home, Dir), 0o700); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	fd, err := unix.Open(path, unix.O_RDWR|unix.O_CREAT, 0o600)
	if err != nil {
		return &os.PathError{Op: "open", Path: path, Err: err}
	}
	// flock(2) would not exclude jobs on the server that exports the home.
	err = unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
	if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EACCES) {
		return nil // it still runs
	}
	last := make([]byte, len(minute))
	if err == nil {
		_, err = unix.Pread(fd, last, 0)
	}
	if err == nil && string(last) == minute {
		return nil // it was started in this minute, perhaps on another server, whose clock may differ
	}
	if err == nil {
		_, err = unix.Pwrite(fd, []byte(minute), 0)
	}
	if err != nil {
		return &os.PathError{Op: "lock", Path: path, Err: err}
	}

	// The shell of the job is that of the crontab.
	shell, _ := get(ShellVar)
	shell = cmp.Or(shell, "/bin/sh")
	argv := []string{shell, "-c", command}
	environ = slices.DeleteFunc(slices.Clone(environ), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return slices.Contains([]string{LeaseVar, ShellVar, NameVar, "SHELL"}, name)
	})
	environ = append(environ, "SHELL="+shell)

	// cron(8) mails the output. If it cannot, or nobody has asked for that, the journal gets it.
	_, mails := get("MAILTO")
	user, _ := get("LOGNAME")
	if !mails || unix.Access(sendmail, unix.X_OK) != nil {
		if unix.Access("/run/systemd/journal/stdout", unix.W_OK) == nil {
			argv = append([]string{"/usr/bin/systemd-cat", "--identifier=" + user}, argv...)
		}
	}

	// Check the lease again: it may have ended while the share was slow to answer.
	if ReadLease(lease).Until == 0 {
		return nil
	}
	return &os.PathError{Op: "exec", Path: argv[0], Err: unix.Exec(argv[0], argv, environ)}
}

// jobsSocket is host.Paths.SiteJobs. Importing that package would double the size of this program.
const jobsSocket = "/run/iwx-web/jobs"

// joinSlice has iwx-sited(8) move this process into its user's slice, where the site's limits apply. The daemon
// closes the connection when it is done. If it does not run or answer, the job starts anyway.
func joinSlice() {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return
	}
	defer unix.Close(fd)
	limit := &unix.Timeval{Sec: 10}
	if errors.Join(unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_SNDTIMEO, limit), unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, limit)) == nil &&
		unix.Connect(fd, &unix.SockaddrUnix{Name: jobsSocket}) == nil {
		_, _ = unix.Read(fd, make([]byte, 1))
	}
}
