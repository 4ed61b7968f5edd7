package supervisor

import (
	"context"
	"net"
	"os"
	"time"

	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// This file passes on the requests for the sites that run only on the manager; see unit.ForwardSocket.

// forwardWait is how long a request waits for an iwx-queued that is restarting.
const forwardWait = 10 * time.Second

// forward passes on the requests that wait at a service's socket. The caller holds the lock.
func (s *Supervisor) forward(svc *service) {
	target := svc.Target(svc.site.Domain)
	isForSite := svc.Client == svc.site.UID // Only the site's own Apache needs that socket, and it does not run here.
	takeWaiting(svc.socket, maxRefused, func(file *os.File) {
		if isForSite {
			return
		}
		request, err := net.FileConn(file)
		if err != nil {
			return
		}
		go panics.Catch(func() error {
			defer request.Close()
			return wait.Retry(context.Background(), forwardWait, wait.Every(100*time.Millisecond), func(ctx context.Context) error {
				return s.SendRequest(ctx, request.(*net.UnixConn), target)
			})
		})
	})
	s.rearm(svc)
}

// stopForwarded stops the running and the scheduled services of sites that now run elsewhere. The caller holds the lock.
func (s *Supervisor) stopForwarded() {
	for _, services := range []map[*service]bool{s.due, s.running} {
		for svc := range services {
			if s.RunsElsewhere(svc.site) {
				delete(s.due, svc)
				s.stop(svc)
			}
		}
	}
}
