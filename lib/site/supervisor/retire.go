package supervisor

import (
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"iwx/lib/sys/panics"
)

// retirePHP stops a PHP master once its workers are idle. It reports false if the caller has to signal the run itself.
// The caller holds the lock.
//
// PHP-FPM passes its signal on to busy workers, where it cuts sleep() short and makes a waiting flock() fail. So the
// service gets a new socket instead, which keeps further requests from the old master.
func (s *Supervisor) retirePHP(svc *service, r *run) bool {
	if svc.PHP == "" || s.closed {
		return false
	}
	path, master := s.SiteSocket(svc.Name), r.process.Pid
	socket, err := bind(path, svc.access())
	if err != nil {
		return false
	}
	old := s.detach(svc)
	_ = s.attach(svc, socket) // The caller arms it again, and logs the error.
	s.retiring.Go(func() {
		defer old.Close()
		_ = panics.Try(s.Log, "retire PHP", func() error {
			for pause, signalled, done := 10*time.Millisecond, false, false; !done; pause = min(2*pause, time.Second) {
				time.Sleep(pause)
				takeWaiting(old, math.MaxInt, func(request *os.File) { handOver(request, path) })
				idle := !signalled && !hasRequests(master, path)
				s.locked("retire PHP", func() {
					if done = r.process == nil || s.closed; r.process != nil && !signalled && (idle || done) {
						signalled = r.process.Signal(r.quit) == nil
					}
				})
			}
			return nil
		})
	})
	return true
}

// hasRequests reports whether any worker of a master is answering a request from the socket at path.
func hasRequests(master int, path string) bool {
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", master))
	return slices.ContainsFunc(strings.Fields(string(children)), func(child string) bool {
		pid, _ := strconv.Atoi(child)
		inode, _ := requestOf(pid, path+unpublished)
		return inode != 0
	})
}

// handOver passes a request that was waiting for the old master to the socket at path, in the background.
func handOver(request *os.File, path string) {
	client, err := net.FileConn(request)
	if err != nil {
		return
	}
	go panics.Catch(func() error {
		defer client.Close()
		server, err := net.Dial("unix", path)
		if err != nil {
			return err
		}
		defer server.Close()
		go panics.Catch(func() error {
			if _, err := io.Copy(server, client); err != nil {
				return err // PHP may have answered without reading the whole body.
			}
			return server.Close() // The web server has given up.
		})
		_, err = io.Copy(client, server)
		return err
	})
}
