// Package shim keeps an upgrade or a crash of iwx-queued from ending the command that runs, and
// from losing its result: nobody could say then whether it is safe to run the command again. It
// implements iwx-attempt, which runs one command and saves its result, whatever happens to the
// daemon.
//
// Starting the shim takes longer than a short command, so it runs one attempt after another: see next.
// The daemon passes it each attempt's file, open and locked. The lock lasts exactly as long as the shim works on the
// attempt: the descriptor is closed in the command, and nobody else keeps one.
//
// What the command writes comes through two pipes, whose other ends only the shim
// has, and goes to two files: see output.
//
// The shim is a session leader without a terminal and a child subreaper, so
// that every process the command leaves behind becomes its child. An attempt ends only
// when it has no child left: see prctl(2), PR_SET_CHILD_SUBREAPER.
package shim

import (
	"errors"
	"runtime"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/queue/attempt/record"
	"iwx/lib/sys/process"
)

// File names in an attempt's directory.
const (
	SpecFile   = "spec"
	StdoutFile = "stdout"
	StderrFile = "stderr"
	SocketFile = "socket" // see ServeFlag
)

// ServeFlag has the shim take its attempts from its standard input, or from SocketFile in the directory that follows.
const ServeFlag = "--serve"

var outputNames = [...]string{StdoutFile, StderrFile}

// Exit codes of the shim, for a reader of the journal. The result of the command
// is in the attempt's file.
const (
	exitDone   = 0
	exitBroken = 1 // no result could be written
	exitUsage  = 2
)

// attempt is the present command of this process.
type attempt struct {
	dir     string
	file    int // the spec file, locked
	spec    *record.Spec
	outputs [2]*output // stdout and stderr
	now     func() time.Time
	// The pipes of a daemon that reads the output itself: both ends of stdout and of stderr, then the reading end of
	// stdin if there is input. They are nil once the daemon has gone.
	pipes []int

	gaveUp bool // on processes of the command that cannot be signalled
}

// Main runs the attempts that the parent passes on; see ServeFlag. It returns the exit code of the process, and blocks
// until the last command and all that it left behind have ended, and the parent has no further attempt.
func Main(now func() time.Time) int {
	args, err := process.Args()
	if err != nil {
		return complain(exitBroken, err)
	}
	if len(args) < 2 || len(args) > 3 || args[1] != ServeFlag {
		return complain(exitUsage, errors.New("usage: iwx-attempt --serve [DIRECTORY]"))
	}
	if err := resetSignals(args); err != nil {
		return complain(exitBroken, err)
	}
	// Lead the session of the command, and adopt what it leaves. A service manager may have made
	// this process a leader already: EPERM.
	if _, err := unix.Setsid(); err != nil && err != unix.EPERM {
		return complain(exitBroken, opError("setsid", "", err))
	}
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return complain(exitBroken, opError("prctl", "subreaper", err))
	}
	self, err := process.Get(unix.Getpid())
	if err != nil {
		return complain(exitBroken, err)
	}
	if len(args) == 3 {
		if err := connect(args[2]); err != nil {
			return complain(exitBroken, err)
		}
	}
	// Keep descriptors that the parent has leaked from the command. Older kernels lack this call.
	unix.CloseRange(3, ^uint(0)>>1, unix.CLOSE_RANGE_CLOEXEC)
	dir, files := next()
	for count := 1; files != nil; dir, files = next() {
		if count++; count%100 == 0 {
			runtime.GC() // A unit turns the collector off.
		}
		a := &attempt{dir: dir, file: files[0], now: now}
		if len(files) > 1 {
			a.pipes = files[1:]
		}
		if err := a.run(record.Mark{PID: self.PID, StartTicks: self.StartTicks}); err != nil {
			return complain(exitBroken, err)
		}
		if a.gaveUp { // these processes would count as those of the next command
			break
		}
		a.close()
	}
	return exitDone
}

// connect makes a connection to SocketFile in dir the standard input.
func connect(dir string) error {
	socket, err := unix.Socket(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err == nil {
		err = unix.Chdir(dir) // Its path may be too long for the address of a socket.
	}
	if err == nil {
		err = unix.Connect(socket, &unix.SockaddrUnix{Name: SocketFile})
	}
	if err == nil {
		err = unix.Dup3(socket, 0, 0)
	}
	if err != nil {
		return opError("connect", dir, err)
	}
	return unix.Close(socket)
}

// next tells the parent that the attempt is over, by a byte on the standard input, which is a socket then.
// It waits for the next attempt: a message with its directory and its file, locked, which attempt.pipes may follow.
// files is nil if the parent has ended, or has given the shim no socket.
func next() (dir string, files []int) {
	// An idle shim has no result to save, so it need not delay the stop of its unit.
	setDisposition(int(unix.SIGTERM), sigDefault)
	defer setDisposition(int(unix.SIGTERM), sigIgnore)
	if unix.Sendto(0, []byte{0}, unix.MSG_NOSIGNAL, nil) != nil {
		return "", nil
	}
	text, control := make([]byte, unix.PathMax), make([]byte, unix.CmsgSpace(6*4))
	n, length, _, _, err := unix.Recvmsg(0, text, control, unix.MSG_CMSG_CLOEXEC)
	for err == unix.EINTR {
		n, length, _, _, err = unix.Recvmsg(0, text, control, unix.MSG_CMSG_CLOEXEC)
	}
	if err != nil || length == 0 {
		return "", nil
	}
	header, data, _, err := unix.ParseOneSocketControlMessage(control[:length])
	if err != nil {
		return "", nil
	}
	files, err = unix.ParseUnixRights(&unix.SocketControlMessage{Header: header, Data: data})
	if err != nil || len(files) != 1 && len(files) < 5 {
		return "", nil
	}
	return string(text[:n]), files
}

func complain(code int, err error) int {
	unix.Write(2, []byte("iwx-attempt: "+err.Error()+"\n"))
	return code
}

// opError returns an error with the text that package os would give it.
func opError(op, object string, err error) error {
	if object != "" {
		op += " " + object
	}
	return errors.New(op + ": " + err.Error())
}

// close releases all that the attempt holds, the lock last.
func (a *attempt) close() {
	unix.Chdir("/") // the directory of the command may be on a share that is unmounted later
	for _, o := range a.outputs {
		for _, fd := range [...]int{o.read, o.file} {
			if fd >= 0 {
				unix.Close(fd)
			}
		}
	}
	unix.Close(a.file)
}

// read loads a.spec from the spec file. It fails for an attempt that was started before, so that the
// command does not run twice if the service manager starts the shim again.
func (a *attempt) read() error {
	var st unix.Stat_t
	if err := unix.Fstat(a.file, &st); err != nil {
		return opError("fstat", "descriptor "+strconv.Itoa(a.file), err)
	}
	b := make([]byte, st.Size)
	for n := 0; n < len(b); {
		m, err := unix.Pread(a.file, b[n:], int64(n))
		if err != nil {
			return opError("read", a.dir+"/"+SpecFile, err)
		}
		if m == 0 {
			return record.ErrTorn
		}
		n += m
	}
	page, err := record.DecodePage(b)
	if err != nil {
		return err
	}
	if page.Mark != nil || page.Result != nil {
		return errors.New(a.dir + ": this attempt was already started")
	}
	a.spec, err = record.DecodeSpec(b[min(record.PageSize, len(b)):])
	return err
}

// run reads the spec, marks the attempt as started, runs the command and writes the result.
func (a *attempt) run(mark record.Mark) (err error) {
	if err := a.read(); err != nil {
		return err
	}
	for i, name := range outputNames {
		var ends [2]int
		if a.pipes != nil {
			ends = [2]int(a.pipes[2*i:])
		} else if err := unix.Pipe2(ends[:], unix.O_CLOEXEC); err != nil {
			return opError("pipe", "", err)
		}
		if a.outputs[i], err = openOutput(a.dir+"/"+name, ends, a.spec); err != nil {
			return err
		}
	}
	pipes := record.Pipes{a.outputs[0].inode, a.outputs[1].inode}
	if err := a.write(record.PipesOffset, pipes.Encode()); err != nil {
		return err
	}
	if err := a.write(record.MarkOffset, mark.Encode()); err != nil {
		return err
	}

	started := a.now()
	child, err := a.start()
	for _, o := range a.outputs {
		// Close the command's end here, so that the pipe ends when the last process closes it.
		unix.Close(o.write)
	}
	if err != nil {
		// The text also goes to the command's stderr, where a shell would have written it.
		a.outputs[1].add([]byte("iwx-attempt: " + err.Error() + "\n"))
		code := codeNotRunnable
		if missing := (*notFound)(nil); errors.As(err, &missing) {
			code = codeNotFound
		}
		return a.finish(&record.Result{Outcome: record.NotStarted, Code: code, Error: err.Error(), Ended: a.now().UnixMilli()}, "")
	}
	w := &supervisor{attempt: a, child: child, started: started, checkPause: checkInterval, round: killInterval}
	if a.spec.Timeout > 0 {
		w.alarm = started.Add(a.spec.Timeout)
	}
	w.run()
	if child.pidfd >= 0 {
		unix.Close(child.pidfd)
	}
	return a.finish(&w.result, w.left)
}

// finish writes the outcome of the command: first the note, then the result,
// which marks the file as complete. left describes the processes that it left.
func (a *attempt) finish(r *record.Result, left string) error {
	n := record.Note{Text: left}
	for i, o := range a.outputs {
		o.flush()
		n.Sizes[i] = o.size
		if o.failure != nil {
			if n.Text != "" {
				n.Text += "; "
			}
			n.Text += "part of its " + outputNames[i] + " could not be saved: " + o.failure.Error()
		}
	}
	if n.Text != "" {
		if err := a.write(record.NoteOffset, n.Encode()); err != nil {
			return err
		}
	}
	return a.write(record.ResultOffset, r.Encode())
}

// write puts a record into the file. There is no fsync: the page cache outlives
// every process, and the boot id in the caller's journal shows a
// power cut.
func (a *attempt) write(offset int64, b []byte) error {
	n, err := unix.Pwrite(a.file, b, offset)
	if err == nil && n < len(b) {
		err = unix.ENOSPC
	}
	if err != nil {
		return opError("write", a.dir+"/"+SpecFile, err)
	}
	return nil
}
