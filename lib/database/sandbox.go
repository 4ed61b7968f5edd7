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
	Server *Server
	Dir    string
	Daemon *exec.Cmd
	as     *syscall.SysProcAttr
}

// ErrNoSandbox is in the error of StartSandbox if the MariaDB server is not installed on this machine.
var ErrNoSandbox = errors.New("dumps cannot be test-loaded: the MariaDB server is not installed here")

// startLimit is how long a Sandbox may take to start.
const startLimit = 10 * time.Minute

// StartSandbox starts a Sandbox with its files in a new directory below parent, which all users must be able to
// enter, such as /var/tmp. It needs room for one database at a time. The caller closes the result.
func StartSandbox(ctx context.Context, parent string) (*Sandbox, error) {
	return StartSandboxAs(ctx, parent, "", Unprivileged(Nobody))
}

// StartSandboxAs is StartSandbox for any user. With a datadir, it creates files there for this machine's own MariaDB.
func StartSandboxAs(ctx context.Context, parent, datadir string, as *syscall.SysProcAttr) (_ *Sandbox, err error) {
	daemon, err := findDaemon()
	if err != nil {
		return nil, fault.Hint(ErrNoSandbox, "%s; the service does not need to be running", host.FamilyOf("").Install(host.MariaDBServer))
	}
	b := &Sandbox{as: as}
	if b.Dir, err = os.MkdirTemp(parent, "iwx-verify-"); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			b.Close()
		}
	}()
	b.Server = &Server{Name: "the test server", Own: true, private: true, Socket: filepath.Join(b.Dir, "socket"), From: []string{"localhost"}}
	if os.Geteuid() == 0 {
		if err := os.Chown(b.Dir, int(as.Credential.Uid), int(as.Credential.Gid)); err != nil {
			return nil, err
		}
	}
	ctx, cancel := fault.WithTimeout(ctx, startLimit, b.Server.String())
	defer cancel()
	log := filepath.Join(b.Dir, "log")
	options := []string{"--no-defaults", "--datadir=" + filepath.Join(b.Dir, "data"), "--tmpdir=" + b.Dir, "--log-error=" + log,
		"--innodb-buffer-pool-size=64M", "--loose-innodb-buffer-pool-size-max=64M", "--innodb-log-file-size=32M", "--innodb-use-native-aio=0",
		"--innodb-flush-log-at-trx-commit=0", "--innodb-doublewrite=0", "--loose-debug-no-sync"}
	if datadir != "" { // the option files apply, since they have the page size, encryption and plugins
		options = append(options[2:], "--datadir="+datadir, "--skip-log-bin", "--skip-slave-start", fmt.Sprint("--user=", as.Credential.Uid),
			"--innodb-buffer-pool-size=256M", "--loose-innodb-buffer-pool-size-max=256M")
		b.Server.Name, _ = "the standby", os.Chmod(b.Dir, 0o711) // for the loaders, which report a failure
	}
	failed := func(err error, output string) error {
		logged, _ := os.ReadFile(log)
		lines := slices.DeleteFunc(strings.Split(output+string(logged), "\n"), func(line string) bool {
			return !strings.Contains(line, "ERROR") && !strings.Contains(line, "denied")
		})
		return fault.Errorf("start a test server in %s: %w: %s", parent, fault.ExplainTimeout(ctx, err), fault.Shorten(strings.Join(lines, "; "), 400))
	}

	install := command.New(ctx, "mariadb-install-db", append(options, "--skip-test-db", "--skip-name-resolve", "--auth-root-authentication-method=socket", "--auth-root-socket-user=mysql", "--rpm")...) // --rpm leaves the PAM plugin's files alone
	if output, err := command.Messages(b.Confine(install)); err != nil {
		return nil, failed(err, output)
	}
	options = append(options, "--socket="+b.Server.Socket, "--pid-file="+filepath.Join(b.Dir, "pid"), "--skip-networking", "--skip-ssl",
		"--event-scheduler=OFF", "--secure-file-priv="+b.Dir, MaxPacket)
	for _, namespace := range []uintptr{syscall.CLONE_NEWNET, 0} {
		b.Daemon = b.Confine(exec.Command(daemon, options...))
		b.Daemon.SysProcAttr.Cloneflags = namespace
		if err = b.Daemon.Start(); !errors.Is(err, syscall.EPERM) {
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

func (b *Sandbox) Confine(cmd *exec.Cmd) *exec.Cmd {
	cmd.Dir, cmd.SysProcAttr = b.Dir, b.as
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), noHome, "TMPDIR=" + b.Dir}
	return cmd
}

// ready reports whether the server has created its socket, and fails if it has exited.
func (b *Sandbox) ready() (bool, error) {
	if pid, _ := syscall.Wait4(b.Daemon.Process.Pid, nil, syscall.WNOHANG, nil); pid > 0 {
		_ = b.Daemon.Process.Release()
		b.Daemon = nil
		return false, errors.New("mariadbd has exited")
	}
	return atomicfile.Exists(filepath.Join(b.Dir, "pid")) && atomicfile.Exists(b.Server.Socket), nil
}

// Close stops the server and removes its files.
func (b *Sandbox) Close() {
	if b.Daemon != nil && b.Daemon.Process != nil {
		_ = b.Daemon.Process.Kill()
		_ = b.Daemon.Wait()
	}
	os.RemoveAll(b.Dir)
}
