package relay

import "golang.org/x/sys/unix"

const (
	pipeBytes  = 256 << 10
	sparePipes = 16 // are kept for the next large transfers
)

// pipe carries a large transfer from one socket to another without a copy; see splice(2).
type pipe struct {
	out, in int
	filled  int // bytes
}

// takePipe returns an empty pipe, or nil if none can be made.
func (l *loop) takePipe() *pipe {
	if last := len(l.pipes) - 1; last >= 0 {
		p := l.pipes[last]
		l.pipes = l.pipes[:last]
		return p
	}
	var fds [2]int
	if unix.Pipe2(fds[:], unix.O_NONBLOCK|unix.O_CLOEXEC) != nil {
		return nil
	}
	_, _ = unix.FcntlInt(uintptr(fds[0]), unix.F_SETPIPE_SZ, pipeBytes) // A smaller one only takes more calls.
	return &pipe{out: fds[0], in: fds[1]}
}

// releasePipe takes back a pipe, which may be nil, and discards what it holds.
func (l *loop) releasePipe(p *pipe) {
	switch {
	case p == nil:
	case p.filled == 0 && len(l.pipes) < sparePipes:
		l.pipes = append(l.pipes, p)
	default:
		p.close()
	}
}

func (p *pipe) close() {
	unix.Close(p.out)
	unix.Close(p.in)
}

// fill is like read(2) from a socket into the empty pipe.
func (p *pipe) fill(fd int) (int, error) {
	n, err := unix.Splice(fd, nil, p.in, nil, pipeBytes, unix.SPLICE_F_NONBLOCK)
	p.filled = max(int(n), 0)
	return p.filled, err
}

// drain writes as much to a socket as that takes.
func (p *pipe) drain(fd int) error {
	for p.filled > 0 {
		n, err := unix.Splice(p.out, nil, fd, nil, p.filled, unix.SPLICE_F_NONBLOCK)
		if err != nil {
			return err
		}
		p.filled -= int(n)
	}
	return nil
}
