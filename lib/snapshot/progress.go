package snapshot

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
	"iwx/lib/sys/wait"
)

// progress passes what a restic process has done so far to wait.Report.
type progress struct {
	ctx     context.Context
	counted atomic.Bool // restic prints a percentage
}

// statusLine matches restic's progress, such as "[0:05] 45.00%  9 / 20 packs".
var statusLine = input.Pattern(`^\[[0-9:]+\] +([0-9.]+%.*)`)

// read reports the status lines in restic's output.
func (p *progress) read(out io.Reader) error {
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if found := statusLine().FindStringSubmatch(lines.Text()); found != nil {
			p.counted.Store(true)
			wait.Report(p.ctx, "%s", strings.Join(strings.Fields(found[1]), " "))
		}
	}
	return nil
}

// follow reports how much the process has read, until the context ends or restic prints a percentage. Before 0.16 it
// prints none for a restore.
func (p *progress) follow(pid int) {
	for wait.Sleep(p.ctx, time.Second) == nil && !p.counted.Load() {
		if read, err := bytesRead(pid); err == nil {
			wait.Report(p.ctx, "%s read", human.Size(read))
		}
	}
}

// bytesRead returns how much a process has read from files and the network. Some kernels do not count that.
func bytesRead(pid int) (read int64, err error) {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	_, err = fmt.Sscanf(string(text), "rchar: %d", &read)
	return read, err
}
