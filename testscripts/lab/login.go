package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/unix"

	"iwx/lib/ops/sites/render"
)

// Command is a program to run on a server, which gets the arguments unchanged.
type Command struct {
	Args           []string
	Stdin          io.Reader // nil is empty
	Stdout, Stderr io.Writer // nil discards
}

// exited is the error of a command that ran, and ended with a code other than 0.
type exited int

func (e exited) Error() string { return fmt.Sprintf("exit status %d", int(e)) }

// limitedSites precedes each command on a server. New sites get --htaccess limited, unless a script has enabled web.
const limitedSites = "export " + render.LimitedInTests + "=1; "

// overLogin runs a command over the server's connection, from the lab's own process: a script runs
// hundreds, and starting ssh(1) takes as long as a command. If the context ends, the command goes
// on.
func overLogin(ctx context.Context, s *Server, c Command) error {
	if !s.running() {
		return fmt.Errorf("%s is off", s.name)
	}
	if err := s.connect(ctx); err != nil {
		return fmt.Errorf("%s cannot be reached: %w", s.name, err)
	}
	login := s.connection()
	if login == nil {
		return fmt.Errorf("%s went off", s.name)
	}
	// If the server hangs, it does not even confirm that the session is closed.
	defer context.AfterFunc(ctx, func() { login.Close() })()
	run, err := login.NewSession()
	if err != nil {
		return err
	}
	defer run.Close()
	run.Stdin, run.Stdout, run.Stderr = c.Stdin, c.Stdout, c.Stderr
	if c.Stdin == nil {
		run.Stdin = bytes.NewReader(nil)
	}
	err = run.Run(limitedSites + strings.Join(quoteAll(c.Args), " "))
	var exit *ssh.ExitError
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.As(err, &exit):
		return exited(exit.ExitStatus()) // 128 plus the signal's number if it was killed
	}
	return err
}

// loginPatience is the time for the rest of the login after the server has answered. It is long,
// since everything else starts at the same time.
const loginPatience = time.Minute

// dial logs in to the server, once.
func (s *Server) dial(ctx context.Context) (*ssh.Client, error) {
	text, err := os.ReadFile(filepath.Join(s.lab.image, "key"))
	if err != nil {
		return nil, err
	}
	key, err := ssh.ParsePrivateKey(text)
	if err != nil {
		return nil, err
	}
	conn, err := s.lab.net.dial(ctx, net.JoinHostPort(s.seat(), "22"))
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	conn.SetDeadline(time.Now().Add(loginPatience))
	c, channels, requests, err := ssh.NewClientConn(conn, s.name, &ssh.ClientConfig{
		User: "root", Auth: []ssh.AuthMethod{ssh.PublicKeys(key)},
		HostKeyCallback: ssh.InsecureIgnoreHostKey(), // the server is the lab's own, on the lab's network
	})
	if err != nil {
		conn.Close()
		return nil, err
	}
	conn.SetDeadline(time.Time{})
	return ssh.NewClient(c, channels, requests), nil
}

// init keeps the first thread for main: it does not end with its goroutine as
// others do (runtime.LockOSThread), so that dial would leave it in the namespace,
// of which Close ends every process, and this one with them.
func init() { runtime.LockOSThread() }

// dial connects from the client's seat.
func (n *Network) dial(ctx context.Context, address string) (net.Conn, error) {
	return inside(n, func() (net.Conn, error) {
		return (&net.Dialer{Timeout: 5 * time.Second}).DialContext(ctx, "tcp4", address)
	})
}

// inside opens a socket in the network's namespace.
func inside[T any](n *Network, open func() (T, error)) (socket T, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // and never unlocked: the thread ends, with its namespace
		var ns *os.File
		if ns, err = os.Open("/run/netns/" + n.Name); err != nil {
			return
		}
		defer ns.Close()
		if err = unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err != nil {
			return
		}
		socket, err = open()
	}()
	<-done
	return socket, err
}
