package launch

import (
	"io"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cli"
	"iwx/lib/queue"
	"iwx/lib/queue/lint"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// Open returns the input that --stdin names: a file, or the tool's own input for "-".
func Open(c *cli.Context, name string) (io.Reader, error) {
	if name == "-" {
		return c.Stdin, nil
	}
	f, err := input.Open(c, name)
	if err != nil {
		return nil, fault.WithCode(err, fault.Usage)
	}
	c.Cleanup(func() { f.Close() })
	return f, nil
}

// GuardInput is for a command that does not get the tool's standard input. It refuses the command if that input is
// evidently meant for it, and warns about other input that is waiting. It reads nothing, since the input may belong to
// a loop around the tool.
func GuardInput(c *cli.Context, command *queue.Command) error {
	const hint = "to forward it, add --stdin -; to provide no input, add </dev/null"
	waiting, open := peek(c, 0)
	if !waiting && !open {
		return nil
	}
	if program := lint.SavesInput(command); program != "" {
		return fault.Hint(fault.New(fault.Usage, "%s would write standard input to a file, but %s does not pass it on by default", program, c.Tool), hint)
	}
	if program := lint.WantsInput(command); program != "" {
		if waiting, _ = peek(c, time.Second); waiting {
			return fault.Hint(fault.New(fault.Usage, "%s reads commands from standard input, which %s does not pass on by default", program, c.Tool), hint)
		}
	}
	warn := func() {
		if waiting, _ := peek(c, 0); waiting {
			c.Warnf("there is data on standard input, which the command does not get")
			c.Hint(hint)
		}
	}
	if waiting {
		warn()
	} else { // A silent pipe, as from ssh, must cause no delay. Look again at the end, in case its writer is slow.
		c.Cleanup(warn)
	}
	return nil
}

// peek reports whether standard input has data, for which it gives a pipe some time, and whether more can arrive.
func peek(c *cli.Context, patience time.Duration) (waiting, open bool) {
	in, _, _ := c.Streams()
	f, _ := in.(*os.File)
	switch info, err := f.Stat(); {
	case err != nil:
		return false, false
	case info.Mode().IsRegular():
		at, err := f.Seek(0, io.SeekCurrent)
		return err == nil && at < info.Size(), false
	case info.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) == 0:
		return false, c.IsTerminal(f)
	}
	ready := []unix.PollFd{{Fd: int32(f.Fd()), Events: unix.POLLIN}}
	_, _ = unix.Poll(ready, int(patience.Milliseconds())) // After an interruption, the pipe counts as open.
	n, _ := unix.IoctlGetInt(int(f.Fd()), unix.TIOCINQ)
	return n > 0, ready[0].Revents == 0
}
