package database

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// A Sandbox is a throwaway MariaDB that shows whether dumps load. It runs as nobody, listens on no port, and has
// no network at all where this process may create namespaces.
type Sandbox struct {
	server *Server
	dir    string
	daemon *exec.Cmd
	as     *syscall.SysProcAttr
}

// ErrNoSandbox is in the error of StartSandbox if the MariaDB server is not installed on this machine.
var ErrNoSandbox = errors.New("dumps cannot be test-loaded: the MariaDB server is not installed here")

// ErrMySQLDump is the error of Sandbox.Load for a complete dump from MySQL, about which MariaDB would prove nothing.
var ErrMySQLDump = errors.New("dumps from MySQL are only checked for completeness; to test one, load it as a copy: iwx-backup restore DOMAIN --database")

// startLimit is how long a Sandbox may take to start.
const startLimit = 10 * time.Minute

// StartSandbox starts a Sandbox with its files in a new directory below parent, which all users must be able to
// enter, such as /var/tmp. It needs room for one database at a time. The caller closes the result.
func StartSandbox(ctx context.Context, parent string) (*Sandbox, error) {
	return startSandbox(ctx, parent, "", unprivileged(nobody))
}

// startSandbox is StartSandbox for any user. With a datadir, it creates files there for this machine's own MariaDB.
func startSandbox(ctx context.Context, parent, datadir string, as *syscall.SysProcAttr) (_ *Sandbox, err error) {
	daemon, err := findDaemon()
	if err != nil {
		return nil, fault.Hint(ErrNoSandbox, "%s; the service does not need to be running", host.FamilyOf("").Install(host.MariaDBServer))
	}
	b := &Sandbox{as: as}
	if b.dir, err = os.MkdirTemp(parent, "iwx-verify-"); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			b.Close()
		}
	}()
	b.server = &Server{Name: "the test server", own: true, private: true, socket: filepath.Join(b.dir, "socket"), from: []string{"localhost"}}
	if os.Geteuid() == 0 {
		if err := os.Chown(b.dir, int(as.Credential.Uid), int(as.Credential.Gid)); err != nil {
			return nil, err
		}
	}
	ctx, cancel := fault.WithTimeout(ctx, startLimit, b.server.String())
	defer cancel()
	log := filepath.Join(b.dir, "log")
	options := []string{"--no-defaults", "--datadir=" + filepath.Join(b.dir, "data"), "--tmpdir=" + b.dir, "--log-error=" + log,
		"--innodb-buffer-pool-size=64M", "--loose-innodb-buffer-pool-size-max=64M", "--innodb-log-file-size=32M", "--innodb-use-native-aio=0",
		"--innodb-flush-log-at-trx-commit=0", "--innodb-doublewrite=0", "--loose-debug-no-sync"}
	if datadir != "" { // the option files apply, since they have the page size, encryption and plugins
		options = append(options[2:], "--datadir="+datadir, "--skip-log-bin", "--skip-slave-start", fmt.Sprint("--user=", as.Credential.Uid),
			"--innodb-buffer-pool-size=256M", "--loose-innodb-buffer-pool-size-max=256M")
		b.server.Name, _ = "the standby", os.Chmod(b.dir, 0o711) // for the loaders, which report a failure
	}
	failed := func(err error, output string) error {
		logged, _ := os.ReadFile(log)
		lines := slices.DeleteFunc(strings.Split(output+string(logged), "\n"), func(line string) bool {
			return !strings.Contains(line, "ERROR") && !strings.Contains(line, "denied")
		})
		return fault.Errorf("start a test server in %s: %w: %s", parent, fault.ExplainTimeout(ctx, err), fault.Shorten(strings.Join(lines, "; "), 400))
	}

	install := command.New(ctx, "mariadb-install-db", append(options, "--skip-test-db", "--skip-name-resolve", "--auth-root-authentication-method=socket", "--auth-root-socket-user=mysql", "--rpm")...) // --rpm leaves the PAM plugin's files alone
	if output, err := command.Messages(b.confine(install)); err != nil {
		return nil, failed(err, output)
	}
	options = append(options, "--socket="+b.server.socket, "--pid-file="+filepath.Join(b.dir, "pid"), "--skip-networking", "--skip-ssl",
		"--event-scheduler=OFF", "--secure-file-priv="+b.dir, maxPacket)
	for _, namespace := range []uintptr{syscall.CLONE_NEWNET, 0} {
		b.daemon = b.confine(exec.Command(daemon, options...))
		b.daemon.SysProcAttr.Cloneflags = namespace
		if err = b.daemon.Start(); !errors.Is(err, syscall.EPERM) {
			break
		}
	}
	if err == nil {
		err = wait.Until(ctx, wait.Every(50*time.Millisecond), b.ready)
	}
	if err != nil {
		return nil, failed(err, "")
	}
	return b, nil
}

// findDaemon returns the path of mariadbd, which is not always in PATH.
func findDaemon() (path string, err error) {
	for _, name := range []string{"mariadbd", "/usr/sbin/mariadbd", "/usr/libexec/mariadbd"} {
		if path, err = exec.LookPath(name); err == nil {
			break
		}
	}
	return path, err
}

func (b *Sandbox) confine(cmd *exec.Cmd) *exec.Cmd {
	cmd.Dir, cmd.SysProcAttr = b.dir, b.as
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), noHome, "TMPDIR=" + b.dir}
	return cmd
}

// ready reports whether the server has created its socket, and fails if it has exited.
func (b *Sandbox) ready() (bool, error) {
	if pid, _ := syscall.Wait4(b.daemon.Process.Pid, nil, syscall.WNOHANG, nil); pid > 0 {
		_ = b.daemon.Process.Release()
		b.daemon = nil
		return false, errors.New("mariadbd has exited")
	}
	return atomicfile.Exists(filepath.Join(b.dir, "pid")) && atomicfile.Exists(b.server.socket), nil
}

// Load loads a dump of the database name as a restore would, and drops it again. The error says why it does not load.
func (b *Sandbox) Load(ctx context.Context, name, dump string) error {
	s := b.server
	d, err := openSource(dump, name, nil)
	if err != nil {
		return err
	}
	defer d.close()
	if d.mysql {
		return ErrMySQLDump
	}
	ctx, cancel := fault.WithTimeout(ctx, dumpLimit, s.String())
	defer cancel()
	loader, create := s.loader(name, stagingPrefix+stem(name), nobody)
	loader.siblings = d.references
	if err := s.exec(ctx, append(recreate(loader.database, d.collation), create...)...); err != nil {
		return err
	}
	failed, err := loader.loadInert(ctx, d)
	if err == nil {
		err = firstFault(failed)
	}
	if e := (*sqlError)(nil); errors.As(err, &e) { // without the hints, which are about the cluster's server
		err = e
	}
	if dropErr := s.exec(ctx, append(loader.retire(false), dropDatabase(loader.database))...); err == nil {
		return dropErr
	}
	return err
}

// Close stops the server and removes its files.
func (b *Sandbox) Close() {
	if b.daemon != nil && b.daemon.Process != nil {
		_ = b.daemon.Process.Kill()
		_ = b.daemon.Wait()
	}
	os.RemoveAll(b.dir)
}
