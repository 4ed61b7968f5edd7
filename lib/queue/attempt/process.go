package attempt

import (
	"context"
	"fmt"
	"net"
	"os"

	"iwx/lib/queue/attempt/shim"
	"iwx/lib/sys/sockets"

	"golang.org/x/sys/unix"
)

// shimProcess is a running shim. It runs one attempt after another, since it takes longer to start than a short
// command.
type shimProcess struct {
	process *os.Process // nil if the service manager has started it
	unit    string      // its service in that case
	socket  *os.File    // the other end is its standard input
	pid     int
	program os.FileInfo // the file that it was started from; nil if that was missing
	reused  bool        // it has run an earlier attempt
}

// handOver passes an attempt to the idle shim. If that is nil or has ended, it starts another, as the given unit under
// a service manager. It returns the shim that has taken the attempt.
func (r *Shims) handOver(ctx context.Context, idle *shimProcess, unit string, id ID, locked *os.File, pipes ...int) (*shimProcess, error) {
	if idle != nil && idle.pass(r.dir(id), locked, pipes...) == nil {
		return idle, nil
	}
	idle.dismiss()
	p := &shimProcess{}
	p.program, _ = os.Stat(r.shim) // Starting it reports the error.
	err := r.connect(ctx, p, unit, r.dir(id))
	if err == nil && (!p.awaitIdle() || ctx.Err() != nil) {
		err = fmt.Errorf("the shim %s exited before starting the command", r.shim)
	}
	if err == nil {
		err = p.pass(r.dir(id), locked, pipes...)
	}
	if err != nil {
		p.dismiss()
		return nil, err
	}
	return p, nil
}

// connect starts a shim, and fills in p. A child inherits its socket, and a unit connects to one in dir.
func (r *Shims) connect(ctx context.Context, p *shimProcess, unit, dir string) error {
	if r.units == nil {
		return p.fork(r.shim)
	}
	name, release, err := sockets.Name(dir, shim.SocketFile)
	if err != nil {
		return err
	}
	defer release()
	l, err := net.ListenUnix("unixpacket", &net.UnixAddr{Name: name, Net: "unixpacket"})
	if err != nil {
		return err
	}
	defer l.Close()
	conn, err := r.startUnit(ctx, l, unit, []string{r.shim, shim.ServeFlag, dir})
	if err != nil {
		return err
	}
	defer conn.Close()
	peer, err := sockets.PeerProcess(conn)
	if err != nil {
		return err
	}
	p.unit, p.pid = unit, int(peer.Pid)
	p.socket, err = conn.File()
	return err
}

// fork starts the program as a child of this process.
func (p *shimProcess) fork(program string) error {
	null, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer null.Close()
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return os.NewSyscallError("socketpair", err)
	}
	_ = unix.SetNonblock(ends[0], true) // else a read takes a thread
	p.socket = os.NewFile(uintptr(ends[0]), program)
	input := os.NewFile(uintptr(ends[1]), program)
	defer input.Close()
	p.process, err = os.StartProcess(program, []string{program, shim.ServeFlag}, &os.ProcAttr{
		Dir:   "/",
		Env:   []string{"GOMAXPROCS=1"}, // it needs hardly any CPU
		Files: []*os.File{input, null, null},
	})
	if err != nil {
		return err
	}
	p.pid = p.process.Pid
	return nil
}

// pass gives an idle shim the attempt in dir, whose file is locked, and for a Stream its pipes. It fails if the shim has
// ended.
func (p *shimProcess) pass(dir string, locked *os.File, pipes ...int) error {
	return sockets.Control(p.socket, func(fd int) error {
		return unix.Sendmsg(fd, []byte(dir), unix.UnixRights(append([]int{int(locked.Fd())}, pipes...)...), nil, unix.MSG_NOSIGNAL)
	})
}

// awaitIdle waits until the shim has ended its attempt. It returns false if the shim has ended too.
func (p *shimProcess) awaitIdle() bool {
	n, _ := p.socket.Read(make([]byte, 1))
	return n > 0
}

// dismiss ends a shim that has no attempt, and waits for that. p may be nil.
func (p *shimProcess) dismiss() {
	if p == nil {
		return
	}
	p.socket.Close()
	if p.process != nil {
		_ = p.process.Kill() // it may be stopped
		_, _ = p.process.Wait()
	}
}
