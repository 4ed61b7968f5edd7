package sandbox

import (
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/panics"
)

// Run is Start for a command in the foreground, with the given standard input, output and error. It passes signals on,
// and returns the exit code as a shell reports it.
//
// The command gets a pseudo-terminal in place of the caller's terminal. Otherwise a site's code could type into root's
// shell, or stay behind and read from it.
func (c *Command) Run(streams []*os.File, prepare func(pid int) bool) (code int, err error) {
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM, unix.SIGUSR1, unix.SIGUSR2, unix.SIGWINCH)
	defer signal.Stop(signals)
	c.streams = slices.Clone(streams)
	var screen *os.File
	for i, stream := range slices.Backward(streams) {
		if _, err := unix.IoctlGetTermios(int(stream.Fd()), unix.TCGETS); err != nil {
			continue
		}
		if screen == nil {
			screen = stream
			detach, err := c.attachTerminal(streams[0], screen)
			if err != nil {
				return 0, fmt.Errorf("pseudo-terminal: %w", err)
			}
			defer detach()
		}
		c.streams[i] = c.terminal
	}
	resize := func() {
		if size, err := unix.IoctlGetWinsize(int(screen.Fd()), unix.TIOCGWINSZ); err == nil {
			_ = unix.IoctlSetWinsize(int(c.terminal.Fd()), unix.TIOCSWINSZ, size)
		}
	}
	resize()
	cmd, err := c.Start(prepare)
	if err != nil {
		return 0, err
	}
	exited := panics.Start(cmd.Wait)
	for {
		select {
		case s := <-signals:
			if s == unix.SIGWINCH {
				resize()
			} else {
				_ = unix.Kill(-cmd.Process.Pid, s.(syscall.Signal)) // it may have exited
			}
		case err := <-exited:
			if cmd.ProcessState == nil {
				return 0, err
			}
			if status := cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signaled() {
				return 128 + int(status.Signal()), nil
			}
			return cmd.ProcessState.ExitCode(), nil
		}
	}
}

// attachTerminal creates the command's terminal, see pts(4). It shows on screen, and reads from stdin if that is a
// terminal too. detach prints the remaining output and hangs up.
func (c *Command) attachTerminal(stdin, screen *os.File) (detach func(), err error) {
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	master := os.NewFile(uintptr(fd), "/dev/ptmx")
	number, err := unix.IoctlGetUint32(fd, unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		c.terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		master.Close()
		return nil, err
	}
	_ = c.terminal.Chown(int(c.UID), -1) // only programs that open /dev/stdout need this
	restore := func() {}
	if before, err := unix.IoctlGetTermios(int(stdin.Fd()), unix.TCGETS); err == nil {
		raw := *before
		raw.Iflag &^= unix.ICRNL | unix.IXON
		raw.Lflag &^= unix.ICANON | unix.ECHO | unix.ISIG | unix.IEXTEN
		if _, err := unix.IoctlGetTermios(int(c.streams[1].Fd()), unix.TCGETS); err == nil { // in a pipeline, others print too
			raw.Oflag &^= unix.OPOST
		}
		_ = unix.IoctlSetTermios(fd, unix.TCSETS, before)
		_ = unix.IoctlSetTermios(int(stdin.Fd()), unix.TCSETS, &raw)
		restore = func() { _ = unix.IoctlSetTermios(int(stdin.Fd()), unix.TCSETS, before) }
		go panics.Catch(func() error { _, err := io.Copy(master, stdin); return err })
	}
	shown := panics.Start(func() error { _, err := io.Copy(screen, master); return err })
	return func() {
		c.terminal.Close()
		defer time.AfterFunc(time.Second, func() { master.Close() }).Stop() // a background process may keep it open
		<-shown
		master.Close()
		restore()
	}, nil
}
