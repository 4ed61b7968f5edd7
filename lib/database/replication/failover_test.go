package replication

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

	"iwx/lib/database"
	"iwx/lib/database/databasetest"
	"iwx/lib/sys/command"
	"iwx/lib/sys/testenv"
)

func TestFailover(t *testing.T) {
	server := databasetest.Start(t)
	tests := map[string]func(databasetest.Fixture){"retire": testRetire, "writable": testWritable, "lead": testLead, "drain": testDrain}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) { test(server.For(t)) })
	}
}

// testDrain checks that a promotion does not wait for the replica's attempt to connect to a primary that drops packets.
// MariaDB 11.8 needs that help, whereas 10.11 interrupts the attempt by itself.
func testDrain(f databasetest.Fixture) {
	testenv.Need(f.T, "ip", "ss", "nft")
	defer joinNetwork(f)()
	_, err := command.Output(f.Context(), "ip", "link", "set", "lo", "up")
	f.Check(err)

	// The kernel drops the packets for a listener whose backlog is full.
	primary, err := net.Listen("tcp", "127.0.0.1:0")
	f.Check(err)
	defer primary.Close()
	raw, err := primary.(*net.TCPListener).SyscallConn()
	f.Check(err)
	f.Check(raw.Control(func(fd uintptr) { f.Check(unix.Listen(int(fd), 0)) }))
	address := primary.Addr().(*net.TCPAddr)
	waiting, err := net.DialTCP("tcp", nil, address)
	f.Check(err)
	defer waiting.Close()

	f.Admin(fmt.Sprintf("SET GLOBAL slave_net_timeout = 3600; CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = %d, "+
		"MASTER_USER = '%s'; START SLAVE", address.Port, database.ReplicaUser))
	defer f.Admin("STOP SLAVE; RESET SLAVE ALL")
	testenv.Until(f.T, "the replica connects", func() bool {
		sockets, err := command.Output(f.Context(), "ss", "-Htn", "state", "syn-sent", "dst", address.String())
		return err == nil && sockets != ""
	})
	status, err := f.ReplicaStatus(f.Context())
	f.Check(err)
	ctx, cancel := context.WithTimeout(f.Context(), testenv.Wait())
	defer cancel()
	f.Check((&Replica{server: f.Server}).drain(ctx, status, CatchUp))

	// A kernel that cannot close sockets depends on the packet filter, which must spare later connections.
	attempt, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	f.Check(err)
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
	f.Check(err)
	defer accepted.Close()
	later, err := net.DialTimeout("tcp", address.String(), testenv.Wait())
	f.Check(err)
	defer later.Close()
	cleanUp()
	tables, err := command.Output(ctx, "nft", "list", "tables")
	if err != nil || tables != "" {
		f.Errorf("tables are left: %q, %v", tables, err)
	}
}

// joinNetwork moves this goroutine into the server's network namespace, until leave is called.
func joinNetwork(f databasetest.Fixture) (leave func()) {
	join := func(pid int) {
		network, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
		f.Check(err)
		defer network.Close()
		f.Check(unix.Setns(int(network.Fd()), unix.CLONE_NEWNET))
	}
	runtime.LockOSThread()
	join(f.Sandbox.Daemon.Process.Pid)
	return func() {
		join(os.Getppid())
		runtime.UnlockOSThread() // If the thread ended instead, the server might be killed as its child.
	}
}

// testLead checks that only a server where root can log in gets the option file, which makes it read-only at boot.
func testLead(f databasetest.Fixture) {
	r := &Replica{server: &database.Server{Own: true, Socket: filepath.Join(f.TempDir(), "none")}, options: filepath.Join(f.TempDir(), "options")}
	f.Fails(r.Lead(f.Context(), true), "not running")
	_, err := os.Stat(r.options)
	f.Fails(err, "no such file")
	r.server = f.Server
	f.Check(r.Lead(f.Context(), true))
	_, err = os.Stat(r.options)
	f.Check(err)
}

func testWritable(f databasetest.Fixture) {
	f.Check(f.CheckWritable(f.Context()))
	f.Admin("TRUNCATE mysql.iwx_probe; ALTER TABLE mysql.iwx_probe ADD CHECK (id = 0)")
	f.Fails(f.CheckWritable(f.Context()), "CONSTRAINT")
	f.Admin("SET GLOBAL read_only = 1")
	defer f.Admin("SET GLOBAL read_only = 0")
	_, err := (&Replica{server: f.Server}).FinishPromotion(f.Context()) // it must not overrule an administrator
	f.Check(err)
	f.Fails(f.CheckWritable(f.Context()), "is read-only")
}

// testRetire checks that whatever the first copy will drop has a dump of its own, with its latest rows.
func testRetire(f databasetest.Fixture) {
	files := map[string]string{"shop": "shop.sql", "old/shop": "old%2Fshop.sql", "half": "half.sql"}
	for name := range files {
		f.Admin("CREATE DATABASE ´" + name + "´; CREATE TABLE ´" + name + "´.t (x TEXT)")
	}
	f.Admin(database.MarkBusy("half"))
	r, dir := &Replica{server: f.Server}, f.TempDir()
	for _, run := range []string{"first ", "second "} {
		for name := range files {
			f.Admin("INSERT INTO ´" + name + "´.t VALUES ('" + run + name + "')")
		}
		f.Check(r.Retire(f.Context(), dir))
		for name, file := range files {
			if dump, err := os.ReadFile(filepath.Join(dir, file)); !strings.Contains(string(dump), run+name) {
				f.Errorf("%s lacks the row %q: %v", file, run+name, err)
			}
		}
	}
	if foreign, _, err := r.classifyDatabases(f.Context()); foreign != nil || err != nil {
		f.Errorf("still in the way of a first copy: %q, %v", foreign, err)
	}
	f.Expect("SELECT @@read_only + 0; SET GLOBAL read_only = 0", "1")
}
