package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/testenv"
	"iwx/testscripts/fixtures/load"
)

// Lab is a network with servers, and a directory for their disks and consoles.
type Lab struct {
	options
	dir     string
	image   string // directory of the disk image and the login key
	seed    string // copy-on-write file with iwx installed, from which servers start; "" before
	net     *Network
	servers map[string]*Server
	unlock  func() // gives back the lab's directory
	release func() // and the image; nil before there is one
	figures load.Table
	wait    time.Duration // for one event

	// reach runs a command on a server.
	reach func(context.Context, *Server, Command) error

	shift  int                    // added to each server's processor, so that the managers of several labs get different ones
	alone  atomic.Pointer[Server] // has a processor that the others do not get; nil: none
	memory atomic.Pointer[string] // of each server; nil for the default
}

// Open makes the lab: the image, the network, and a seed with iwx installed, from which the servers
// are copied. No server runs when it returns.
func Open(ctx context.Context, o options) (*Lab, error) { return open(ctx, o, "") }

// Beside makes another lab, with its own servers and network, from the seed of this one. Close it
// before this one. n distinguishes them.
func (l *Lab) Beside(ctx context.Context, n int) (*Lab, error) {
	o := l.options
	o.logs = l.logDir()
	o.name = fmt.Sprint(o.name, n)
	other, err := open(ctx, o, l.seed)
	if err == nil {
		other.shift = n - 1
	}
	return other, err
}

// open makes a lab. Without a seed, it makes one and installs iwx there.
func open(ctx context.Context, o options, seed string) (*Lab, error) {
	l := &Lab{options: o, dir: filepath.Join("/var/tmp", "iwx-lab-"+o.name), servers: map[string]*Server{}, reach: overLogin, wait: testenv.Limit(waitLimit)}
	if err := l.claim(); err != nil {
		return nil, err
	}
	if err := l.prepare(ctx, seed); err != nil {
		l.Close()
		return nil, err
	}
	return l, nil
}

// claim takes the lab's directory, and removes everything but the logs of earlier runs.
func (l *Lab) claim() (err error) {
	if err := os.MkdirAll(l.dir, 0o700); err != nil {
		return err
	}
	l.unlock, err = lockFile(filepath.Join(l.dir, "lock"), unix.LOCK_EX|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return fmt.Errorf("a lab named %s is running; another one beside it: -name OTHER", l.name)
	}
	return err
}

func (l *Lab) prepare(ctx context.Context, seed string) (err error) {
	if l.net, err = NewNetwork(ctx, "iwxlab-"+l.name); err != nil {
		return err
	}
	if l.image, l.release, err = ImageOf(ctx, l.system); err != nil {
		return err
	}
	if err := l.clear(); err != nil {
		return err
	}
	for _, h := range hosts() {
		l.servers[h.name] = &Server{host: h, lab: l}
	}
	if err := l.writeSeat(); err != nil {
		return err
	}
	if l.seed = seed; seed != "" {
		return nil
	}
	return l.install(ctx)
}

// clear removes everything that an earlier lab with this name has left, except for its logs.
func (l *Lab) clear() error {
	for _, pattern := range []string{"*.cow", "*.disk", "*.console", "*.mux", "share", "bin", "work"} {
		names, err := filepath.Glob(filepath.Join(l.dir, pattern))
		if err != nil {
			return err
		}
		for _, name := range names {
			if err := os.RemoveAll(name); err != nil {
				return err
			}
		}
	}
	return os.MkdirAll(l.share(), 0o755)
}

// share is the directory that all servers see as /lab.
func (l *Lab) share() string { return filepath.Join(l.dir, "share") }

// writeSeat writes the files for the client: the names of the servers, the settings to log in to
// them, and the commands "on", "client", "mailmodel" and "lbcompare".
func (l *Lab) writeSeat() error {
	if err := os.MkdirAll(l.bin(), 0o755); err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	inside := "exec nsenter --net=/run/netns/" + l.net.Name
	for name, text := range map[string]string{
		filepath.Join(l.share(), "hosts"):   names(),
		l.login():                           l.loginConfig(),
		filepath.Join(l.bin(), "mailmodel"): "#!/bin/sh\nexec " + self + ` mailmodel "$@"` + "\n",
		filepath.Join(l.bin(), "lbcompare"): "#!/bin/sh\nexec " + self + ` lbcompare "$@"` + "\n",
		filepath.Join(l.bin(), "client"):    "#!/bin/sh\n# client COMMAND...\ncommand -v \"$1\" >/dev/null || exit 127\n" + inside + ` "$@"` + "\n",
		filepath.Join(l.bin(), "on"): "#!/bin/bash\n# on SERVER COMMAND...\nserver=$1\nshift\n" +
			inside + " ssh -F " + l.login() + ` "$server" -- "` + limitedSites + `" "${@@Q}"` + "\n",
	} {
		if err := os.WriteFile(name, []byte(text), 0o755); err != nil {
			return err
		}
	}
	return nil
}

// names returns hosts(5) with all servers.
func names() string {
	text := "127.0.0.1 localhost\n" + clusterNet + clientHost + " client " + strings.Join(internetNames(), " ") + "\n"
	for _, h := range hosts() {
		text += h.address() + " " + h.name + "\n"
	}
	return strings.Replace(text, " db\n", " db store.example\n", 1) // where the manual keeps snapshots
}

// login returns the path of the ssh_config(5) with the servers' names.
func (l *Lab) login() string { return filepath.Join(l.dir, "ssh.conf") }

func (l *Lab) loginConfig() string {
	// Keepalives notice a power cut, also if a connection has no traffic.
	text := "Host *\n User root\n IdentityFile " + filepath.Join(l.image, "key") + `
 StrictHostKeyChecking no
 UserKnownHostsFile /dev/null
 LogLevel ERROR
 BatchMode yes
 ControlMaster auto
 ControlPersist yes
 ServerAliveInterval 10
 ServerAliveCountMax 6
 ControlPath ` + l.dir + "/%n.mux\n"
	for _, h := range hosts() {
		text += "Host " + h.name + "\n HostName " + h.seat() + "\n"
	}
	return text
}

// bin returns the directory with the commands "on" and "client".
func (l *Lab) bin() string { return filepath.Join(l.dir, "bin") }

// Fresh starts the named servers in the state after the installation of iwx. Other running servers
// go on.
func (l *Lab) Fresh(ctx context.Context, names []string) error {
	return l.each(names, func(s *Server) error {
		s.Cut()
		if err := s.Renew(ctx); err != nil {
			return err
		}
		return s.On(ctx)
	})
}

// cutAll cuts the power of all servers.
func (l *Lab) cutAll() {
	for _, s := range l.servers {
		s.Cut()
	}
}

// each calls do for all named servers at the same time.
func (l *Lab) each(names []string, do func(*Server) error) error {
	errs := make([]error, len(names))
	var wait sync.WaitGroup
	for i, name := range names {
		s, known := l.servers[name]
		if !known {
			return fmt.Errorf("there is no server %s in the lab", name)
		}
		wait.Go(func() { errs[i] = do(s) })
	}
	wait.Wait()
	return errors.Join(errs...)
}

// Close ends all servers and removes all files of the lab except for logs.
func (l *Lab) Close() {
	l.cutAll()
	if l.net != nil {
		l.net.Close()
	}
	if err := l.clear(); err != nil {
		fmt.Fprintln(os.Stderr, "lab:", err)
	}
	if l.release != nil {
		l.release()
	}
	l.unlock()
}
