package job

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/panics"
)

// Variables that the crontabs set for this program. The job does not get them.
const (
	LeaseVar = "IWX_LEASE" // path of the lease
	ShellVar = "IWX_SHELL" // shell of the job; "" for /bin/sh
	NameVar  = "IWX_JOB"   // name of the job's file in Dir

	LogVar     = "IWX_JOB_LOG" // path of the crontab's log; the results are in the same directory
	OverlapVar = "IWX_OVERLAP" // "yes" if the job starts even while it is still running
	commandVar = "IWX_JOB_COMMAND"
)

// Variables returns the names of the variables above.
func Variables() []string {
	return []string{LeaseVar, ShellVar, NameVar, LogVar, OverlapVar, commandVar}
}

// Dir is the directory in the user's home with the files of its jobs. It is the same on all servers.
const Dir = ".iwx-jobs"

const sendmail = "/usr/sbin/sendmail" // as cron(8) runs it

// Main is iwx-job -c COMMAND, which cron(8) runs as its shell. It returns the job's exit status, or 0 if the job is
// skipped: this server has no lease, the job is still running, or it has already started in this minute.
func Main(args []string, stdin *os.File, stdout, stderr io.Writer, now func() time.Time) (status int) {
	var err error
	switch command := os.Getenv(commandVar); {
	case len(args) == 1 && command != "":
		r := &run{command: command, name: os.Getenv(NameVar), log: os.Getenv(LogVar), now: now, began: now()}
		if status, err = r.execute(stdin, stdout); err != nil {
			r.finish("not started", err.Error())
		}
	case len(args) != 3 || args[1] != "-c":
		fmt.Fprintln(stderr, "usage: iwx-job -c COMMAND\nhint: this program is run by cron(8); see iwx-job(8)")
		return 2
	case !hasLease():
	case os.Getenv(NameVar) == "":
		err = runOwn(args[2])
	default:
		err = restart(args[2])
	}
	if err != nil {
		fmt.Fprintf(stderr, "iwx-job: the job was not started: %v\n", err)
		return 1
	}
	return status
}

// leaseFile is host.Paths.JobLease; see jobsSocket.
const leaseFile = "/run/iwx-jobs/lease"

func hasLease() bool { return ReadLease(cmp.Or(os.Getenv(LeaseVar), leaseFile)).Until > 0 }

// runOwn executes a job of the administrator's own crontab, which names no job, as cron(8) would. It keeps no files,
// since the user may have no home.
func runOwn(command string) error {
	shell := cmp.Or(os.Getenv(ShellVar), "/bin/sh")
	if err := os.Setenv("SHELL", shell); err != nil {
		return err
	}
	return &os.PathError{Op: "exec", Path: shell, Err: unix.Exec(shell, []string{shell, "-c", command}, os.Environ())}
}

// restart executes this program again without arguments. Otherwise, a script that uses pgrep(1) to look for another
// copy of itself would always find one.
func restart(command string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	joinSlice()

	// cron(8) mails the output. If it cannot, or nobody has asked for that, the journal gets it.
	argv := []string{self}
	if _, mails := os.LookupEnv("MAILTO"); !mails || unix.Access(sendmail, unix.X_OK) != nil {
		if unix.Access("/run/systemd/journal/stdout", unix.W_OK) == nil {
			argv = []string{"/usr/bin/systemd-cat", "--identifier=" + os.Getenv("LOGNAME"), self}
		}
	}
	return &os.PathError{Op: "exec", Path: argv[0], Err: unix.Exec(argv[0], argv, append(os.Environ(), commandVar+"="+command))}
}

// run is one run of a job.
type run struct {
	command, name, log string
	began              time.Time
	now                func() time.Time
	lastLine           atomic.Value // of the output, a string
}

// claim writes the current minute to the job's file, and locks it unless the job may overlap. It returns false if the
// job must not start.
func (r *run) claim(f *os.File, result *Result) (bool, error) {
	var err error
	if os.Getenv(OverlapVar) != "yes" { // flock(2) would not exclude jobs on the server that exports the home.
		err = unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
	}
	minute := r.began.UTC().Format("2006-01-02T15:04Z\n")
	last, readErr := io.ReadAll(io.LimitReader(f, int64(len(minute))))
	switch {
	case string(last) == minute: // Another server may have started it, if their clocks differ.
		return false, nil
	case errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EACCES):
		if result.LastSkipped.Unix() <= result.Began.Unix() {
			r.write(r.line(ErrorMark, "skipped until its previous run ends"))
		}
		result.Skipped, result.LastSkipped = result.Skipped+1, r.began
		return false, nil
	case err != nil || readErr != nil:
		return false, &os.PathError{Op: "lock", Path: f.Name(), Err: cmp.Or(err, readErr)}
	}
	// The lease may have ended while the share was slow to answer.
	if _, err = f.WriteAt([]byte(minute), 0); err != nil || !hasLease() {
		return false, err
	}
	result.Began, result.State = r.began, running
	return true, nil
}

// execute runs the job unless it is skipped, and returns its exit status. An error means that it could not start.
func (r *run) execute(stdin *os.File, stdout io.Writer) (status int, err error) {
	dir := filepath.Join(os.Getenv("HOME"), Dir)
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
		return 0, err
	}
	lock, err := os.OpenFile(filepath.Join(dir, r.name), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return 0, err
	}
	defer r.openResult(unix.F_RDLCK, aliveByte).Close()
	claimed := false
	if r.update(func(result *Result) { claimed, err = r.claim(lock, result) }); !claimed {
		return 0, err
	}

	output, input, err := os.Pipe()
	if err != nil {
		return 0, err
	}
	shell := cmp.Or(os.Getenv(ShellVar), "/bin/sh")
	environ := slices.DeleteFunc(os.Environ(), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return name == "SHELL" || slices.Contains(Variables(), name)
	})
	// This process has to outlive the job, even if that signals its whole group or nobody reads the output.
	signal.Notify(make(chan os.Signal, 1), unix.SIGPIPE, unix.SIGHUP, unix.SIGINT, unix.SIGTERM)
	// The job inherits the lock, so that a worker which it leaves in the background is not started again.
	job := &exec.Cmd{Path: shell, Args: []string{shell, "-c", r.command}, Env: append(environ, "SHELL="+shell),
		Stdin: stdin, Stdout: input, Stderr: input, ExtraFiles: []*os.File{lock}}
	if err := job.Start(); err != nil {
		return 0, err
	}
	input.Close()
	lock.Close()
	copied := make(chan error, 1)
	go func() {
		copied <- panics.Catch(func() error { return r.copyOutput(stdout, output) })
		close(copied)
	}()

	state := succeeded
	if err := job.Wait(); err != nil {
		state, status = err.Error(), job.ProcessState.ExitCode()
	}
	select {
	case <-copied:
	case <-time.After(time.Second): // A background process still has the pipe.
	}
	last, _ := r.lastLine.Load().(string)
	r.finish(state, last)
	<-copied
	return status, nil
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
