package supervisor

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/panics"
)

// maxRefused limits the requests of a service that one check refuses, so that a flood cannot keep the daemon from
// starting other sites. It also limits the refused connections that are open.
const maxRefused = 500

// refuser answers requests with the status 503. It never parses them: the client may be the site's own process.
type refuser struct{ open atomic.Int32 }

// refusal returns the answer with a text, in HTTP or in FastCGI.
func refusal(text string, fastCGI bool) []byte {
	body := "\r\n" + text
	rest := fmt.Sprintf("503 Service Unavailable\r\nRetry-After: 10\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n", len(text))
	if !fastCGI {
		return []byte("HTTP/1.1 " + rest + "Connection: close\r\n" + body)
	}
	return fastCGIResponse("Status: " + rest + body)
}

// refuse answers up to most waiting requests of a service, the oldest first, and returns their number.
func (r *refuser) refuse(svc *service, most int) int {
	text := "This site is busy. Please try again later.\n"
	if svc.Own != nil && svc.run == nil {
		text = "This site's application has failed to start. Please try again later.\n"
	}
	answer := refusal(text, svc.PHP != "")
	return takeWaiting(svc.socket, most, func(request *os.File) {
		_ = unix.Sendto(int(request.Fd()), answer, unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL, nil) // the client may be gone
		if r.open.Load() < maxRefused {
			r.drain(request)
		}
	})
}

// takeWaiting accepts up to most connections that wait at a service's socket, and returns their number. It closes each
// one after handle has returned.
func takeWaiting(socket *os.File, most int, handle func(*os.File)) (n int) {
	if most <= 0 {
		return 0
	}
	listener, err := unix.FcntlInt(socket.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return 0
	}
	defer unix.Close(listener)
	for ; n < most; n++ {
		if ready, _ := unix.Poll([]unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}, 0); ready <= 0 {
			break
		}
		fd, _ := acceptBriefly(listener)
		if fd < 0 { // the service has taken the last connection since the poll
			break
		}
		file := os.NewFile(uintptr(fd), "request")
		handle(file)
		file.Close()
	}
	return n
}

// drain discards a request in the background: a web server only reads the answer once it has sent that.
func (r *refuser) drain(file *os.File) {
	conn, err := net.FileConn(file)
	if err != nil {
		return
	}
	r.open.Add(1)
	go panics.Catch(func() error {
		defer r.open.Add(-1)
		defer conn.Close()
		defer time.AfterFunc(2*time.Second, func() { conn.Close() }).Stop()
		_ = conn.(*net.UnixConn).CloseWrite()
		_, err := io.CopyN(io.Discard, conn, 4<<20)
		return err
	})
}

// acceptBriefly accepts a connection at a blocking socket. If none arrives within a few milliseconds, it
// returns -1, and from then on the descriptor listener refers to /dev/null. The caller still closes it.
//
// O_NONBLOCK and SO_RCVTIMEO cannot limit the wait: the workers of PHP share the socket, and would get
// errors. So a timer replaces the descriptor and interrupts the thread with a signal. The kernel then
// restarts accept(2), which fails because the descriptor is no socket any more.
func acceptBriefly(listener int) (fd int, err error) {
	const limit = 20 * time.Millisecond
	null, err := os.Open(os.DevNull)
	if err != nil {
		return -1, err
	}
	defer null.Close()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	thread, interrupted := unix.Gettid(), make(chan error, 1)
	timer := time.AfterFunc(limit, func() {
		err := unix.Dup3(int(null.Fd()), listener, unix.O_CLOEXEC)
		interrupted <- errors.Join(err, unix.Tgkill(os.Getpid(), thread, unix.SIGURG)) // harmless to Go, os/signal
	})
	fd, _, err = unix.Accept4(listener, unix.SOCK_CLOEXEC)
	if !timer.Stop() {
		if failed := <-interrupted; err != nil {
			return -1, failed
		}
	}
	if errors.Is(err, unix.ENOTSOCK) || errors.Is(err, unix.EAGAIN) { // an earlier timer fired late, or a relay has made the socket nonblocking
		return -1, nil
	}
	return fd, os.NewSyscallError("accept", err)
}
