package unit

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/site/job"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/sockets"
)

// This file has what a site with ManagerOnly needs. A node starts none of its services. iwx-sited accepts the web server's
// connections to them, and hands each one to iwx-queued, which joins it to the same kind of service on the manager. The
// requests pass unchanged, so they carry the visitor's address as they would on the node.

// ForwardSocket is the name of the socket in host.Paths.Run at which a node's iwx-queued takes those connections.
const ForwardSocket = "manager-sites"

// TargetPrefix begins the target of such a connection, which continues with a domain, a slash and a kind of service.
const TargetPrefix = "site/"

// RunsElsewhere reports whether this server must leave a site's services to the manager.
func (u Units) RunsElsewhere(of *Site) bool {
	return of.ManagerOnly && !atomicfile.IsMissing(u.NodeMark)
}

// HasLease reports whether this server may run the workers of a site that is or is not ManagerOnly.
func (u Units) HasLease(managerOnly bool) bool {
	if managerOnly {
		return job.ReadLease(u.ManagerLease).Until > 0
	}
	return job.ReadLease(u.JobLease).Until > 0
}

// kind identifies a service within its site. The name would not do, since it changes with the version of PHP, and a node
// learns of that later than the manager.
func (s *Service) kind() string {
	if s.Own != nil {
		return "application"
	}
	if s.IsApache() {
		return "apache"
	}
	return "php"
}

// Target returns what a node asks the manager for, to reach this service of a site.
func (s *Service) Target(domain string) string { return TargetPrefix + domain + "/" + s.kind() }

// DialTarget connects to the service of this server that a node has named with Service.Target. The site need not be
// ManagerOnly any more, since the node may not know that yet.
func (u Units) DialTarget(ctx context.Context, target string) (*net.UnixConn, error) {
	name, kind, _ := strings.Cut(strings.TrimPrefix(target, TargetPrefix), "/")
	domain, err := site.ParseDomain(name)
	if err != nil {
		return nil, err
	}
	stored, err := u.Read(domain)
	if err != nil {
		return nil, err
	}
	if stored == nil {
		return nil, fmt.Errorf("site %s does not run here", domain)
	}
	for _, svc := range stored.Services { // Those that are being replaced come last.
		if svc.kind() == kind {
			return new(net.Dialer).DialUnix(ctx, "unix", nil, &net.UnixAddr{Name: u.SiteSocket(svc.Name), Net: "unix"})
		}
	}
	return nil, fmt.Errorf("site %s has no %.20q service", domain, kind)
}

// SendRequest hands a copy of a web server's connection to this node's iwx-queued, with its target. After an error,
// nothing has been read from the connection.
func (u Units) SendRequest(ctx context.Context, request syscall.Conn, target string) error {
	conn, err := sockets.DialUnix(ctx, u.Run, ForwardSocket)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	err = sockets.Control(request, func(fd int) error {
		_, _, err := conn.WriteMsgUnix([]byte(target), unix.UnixRights(fd), nil)
		return err
	})
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, conn) // A daemon that exits without having read the message resets the connection.
	return err
}

// ReceiveRequest returns what SendRequest has sent over a connection to ForwardSocket. The caller then closes that.
func ReceiveRequest(conn *net.UnixConn) (request *net.UnixConn, target string, err error) {
	const longestTarget = 512
	text, control := make([]byte, longestTarget), make([]byte, unix.CmsgSpace(4))
	textSize, controlSize, _, _, err := conn.ReadMsgUnix(text, control)
	if err != nil {
		return nil, "", err
	}
	messages, err := unix.ParseSocketControlMessage(control[:controlSize])
	if err != nil || len(messages) != 1 {
		return nil, "", errors.New("the message has no connection")
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil || len(fds) != 1 {
		return nil, "", errors.New("the message has no connection")
	}
	file := os.NewFile(uintptr(fds[0]), "request")
	defer file.Close()
	received, err := net.FileConn(file)
	if err != nil {
		return nil, "", err
	}
	return received.(*net.UnixConn), string(text[:textSize]), nil
}
