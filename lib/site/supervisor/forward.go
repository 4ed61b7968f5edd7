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
	site, socket, target := svc.site, s.SiteSocket(svc.Name), svc.Target(svc.site.Domain)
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
				if s.RunsElsewhere(site) {
					return s.SendRequest(ctx, request.(*net.UnixConn), target)
				}
				return handBack(request.(*net.UnixConn), socket)
			})
		})
	})
	s.rearm(svc)
}

// handBack passes a request to a socket of this server, which has become the manager while the request was waiting.
func handBack(request *net.UnixConn, socket string) error {
	file, err := request.File()
	if err != nil {
		return err
	}
	defer file.Close()
	handOver(file, socket)
	return nil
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
