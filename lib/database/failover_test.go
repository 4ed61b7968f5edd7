package database

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/command"
	"iwx/lib/sys/testenv"
)

func TestFailover(t *testing.T) {
	withServer(t, map[string]func(fixture){"retire": testRetire, "writable": testWritable, "lead": testLead, "drain": testDrain})
}

// testDrain checks that a promotion does not wait for the replica's attempt to connect to a primary that drops packets.
// MariaDB 11.8 needs that help, whereas 10.11 interrupts the attempt by itself.
func testDrain(f fixture) {
	testenv.Need(f.T, "ip", "ss", "nft")
	defer f.joinNetwork()()
	_, err := command.Output(f.Context(), "ip", "link", "set", "lo", "up")
	f.check(err)

	// The kernel drops the packets for a listener whose backlog is full.
	primary, err := net.Listen("tcp", "127.0.0.1:0")
	f.check(err)
	defer primary.Close()
	raw, err := primary.(*net.TCPListener).SyscallConn()
	f.check(err)
	f.check(raw.Control(func(fd uintptr) { f.check(unix.Listen(int(fd), 0)) }))
	address := primary.Addr().(*net.TCPAddr)
	waiting, err := net.DialTCP("tcp", nil, address)
	f.check(err)
	defer waiting.Close()

	f.admin(fmt.Sprintf("SET GLOBAL slave_net_timeout = 3600; CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = %d, "+
		"MASTER_USER = '%s'; START SLAVE", address.Port, replicaUser))
	defer f.admin("STOP SLAVE; RESET SLAVE ALL")
	testenv.Until(f.T, "the replica connects", func() bool {
		sockets, err := command.Output(f.Context(), "ss", "-Htn", "state", "syn-sent", "dst", address.String())
		return err == nil && sockets != ""
	})
	status, err := f.replicaStatus(f.Context())
	f.check(err)
	ctx, cancel := context.WithTimeout(f.Context(), testenv.Wait())
	defer cancel()
	f.check((&Replica{server: f.Server}).drain(ctx, status, CatchUp))

	// A kernel that cannot close sockets depends on the packet filter, which must spare later connections.
	attempt, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	f.check(err)
	defer unix.Close(attempt)
	err = unix.Connect(attempt, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: address.Port})
	if !errors.Is(err, unix.EINPROGRESS) {
		f.Fatalf("the attempt is not pending: %v", err)
	}
	cleanUp := resetAttempts(ctx, address.String())
	testenv.Until(f.T, "the attempt is refused", func() bool {
		code, err := unix.GetsockoptInt(attempt, unix.SOL_SOCKET, unix.SO_ERROR)
		return err == nil && unix.Errno(code) == unix.ECONNREFUSED
	})
	accepted, err := primary.Accept()
	f.check(err)
	defer accepted.Close()
	later, err := net.DialTimeout("tcp", address.String(), testenv.Wait())
	f.check(err)
	defer later.Close()
	cleanUp()
	tables, err := command.Output(ctx, "nft", "list", "tables")
	if err != nil || tables != "" {
		f.Errorf("tables are left: %q, %v", tables, err)
	}
}

// joinNetwork moves this goroutine into the server's network namespace, until leave is called.
func (f fixture) joinNetwork() (leave func()) {
	join := func(pid int) {
		network, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
		f.check(err)
		defer network.Close()
		f.check(unix.Setns(int(network.Fd()), unix.CLONE_NEWNET))
	}
	runtime.LockOSThread()
	join(f.sandbox.daemon.Process.Pid)
	return func() {
		join(os.Getppid())
		runtime.UnlockOSThread() // If the thread ended instead, the server might be killed as its child.
	}
}

// testLead checks that only a server where root can log in gets the option file, which makes it read-only at boot.
func testLead(f fixture) {
	r := &Replica{server: &Server{own: true, socket: filepath.Join(f.TempDir(), "none")}, options: filepath.Join(f.TempDir(), "options")}
	f.fails(r.Lead(f.Context(), true), "not running")
	_, err := os.Stat(r.options)
	f.fails(err, "no such file")
	r.server = f.Server
	f.check(r.Lead(f.Context(), true))
	_, err = os.Stat(r.options)
	f.check(err)
}

func testWritable(f fixture) {
	f.check(f.checkWritable(f.Context()))
	f.admin("TRUNCATE mysql.iwx_probe; ALTER TABLE mysql.iwx_probe ADD CHECK (id = 0)")
	f.fails(f.checkWritable(f.Context()), "CONSTRAINT")
	f.admin("SET GLOBAL read_only = 1")
	defer f.admin("SET GLOBAL read_only = 0")
	_, err := (&Replica{server: f.Server}).FinishPromotion(f.Context()) // it must not overrule an administrator
	f.check(err)
	f.fails(f.checkWritable(f.Context()), "is read-only")
}

// testRetire checks that whatever the first copy will drop has a dump of its own, with its latest rows.
func testRetire(f fixture) {
	files := map[string]string{"shop": "shop.sql", "old/shop": "old%2Fshop.sql", "half": "half.sql"}
	for name := range files {
		f.admin("CREATE DATABASE ´" + name + "´; CREATE TABLE ´" + name + "´.t (x TEXT)")
	}
	f.admin(markBusy("half"))
	r, dir := &Replica{server: f.Server}, f.TempDir()
	for _, run := range []string{"first ", "second "} {
		for name := range files {
			f.admin("INSERT INTO ´" + name + "´.t VALUES ('" + run + name + "')")
		}
		f.check(r.Retire(f.Context(), dir))
		for name, file := range files {
			if dump, err := os.ReadFile(filepath.Join(dir, file)); !strings.Contains(string(dump), run+name) {
				f.Errorf("%s lacks the row %q: %v", file, run+name, err)
			}
		}
	}
	if foreign, _, err := r.classifyDatabases(f.Context()); foreign != nil || err != nil {
		f.Errorf("still in the way of a first copy: %q, %v", foreign, err)
	}
	f.expect("SELECT @@read_only + 0; SET GLOBAL read_only = 0", "1")
}
