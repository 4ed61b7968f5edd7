package queued

import (
	"io"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/sys/wait"
)

// Times of the standby's first copy of the files.
const (
	firstCopyReport = 2 * time.Second  // between reports of its progress
	firstCopyRetry  = 20 * time.Second // after a failure; the node may still be installing rsync
)

// firstCopy is a connection of the mirror that reports to the manager how much it has received.
type firstCopy struct {
	io.ReadWriteCloser
	node     *nodeDaemon
	status   cluster.MirrorStatus
	reported func() time.Duration
}

// withProgress makes a connection report its progress, if the mirror has never been complete.
func (n *nodeDaemon) withProgress(conn io.ReadWriteCloser, err error) (io.ReadWriteCloser, error) {
	status := n.mirrored.Load()
	if err != nil || conn == nil || status == nil || status.LastFullCopy != 0 {
		return conn, err
	}
	return &firstCopy{conn, n, *status, wait.Stopwatch()}, nil
}

func (f *firstCopy) Read(p []byte) (int, error) {
	n, err := f.ReadWriteCloser.Read(p)
	f.status.Received += int64(n)
	if n > 0 && f.reported() >= firstCopyReport {
		status := f.status
		f.node.mirrored.Store(&status)
		f.node.replayer.WakeReporter()
		f.reported = wait.Stopwatch()
	}
	return n, err
}
