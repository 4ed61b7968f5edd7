package systemd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/coreos/go-systemd/v22/login1"
	godbus "github.com/godbus/dbus/v5"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

const (
	logindUnit  = "systemd-logind.service"
	logindLimit = 10 * time.Second // for an answer, and for a reload to take effect

	// The drop-in sorts last, because unattended-upgrades has one that sets 30 seconds. It is gone after a boot.
	delayDropIn = "/run/systemd/logind.conf.d/zz-iwx.conf"
)

// Logind is a connection to systemd-logind(8), which announces a shutdown and can delay it. After an error, close it
// and connect again.
type Logind struct {
	bus     *godbus.Conn // for the properties, which package login1 does not offer
	login   *login1.Conn
	signals <-chan *godbus.Signal
}

// ConnectLogind fails unless logind is running. It does not start it.
func ConnectLogind(ctx context.Context) (*Logind, error) {
	bus, err := godbus.ConnectSystemBus(godbus.WithContext(ctx))
	if err != nil {
		return nil, fault.Hint(fmt.Errorf("cannot reach systemd-logind: %w", err), "install and start dbus, then: systemctl start systemd-logind")
	}
	l := &Logind{bus: bus}
	if _, err := l.ShuttingDown(ctx); err != nil {
		l.Close()
		return nil, err
	}
	l.login, err = login1.New()
	if err != nil {
		l.Close()
		return nil, fmt.Errorf("cannot reach systemd-logind: %w", err)
	}
	l.signals = l.login.Subscribe("PrepareForShutdown")
	return l, nil
}

// Close ends the connection, but not the delays that were requested over it.
func (l *Logind) Close() {
	l.login.Close()
	l.bus.Close()
}

func (l *Logind) property(ctx context.Context, name string, into any) error {
	ctx, cancel := context.WithTimeout(ctx, logindLimit)
	defer cancel()
	manager := l.bus.Object("org.freedesktop.login1", "/org/freedesktop/login1")
	call := manager.CallWithContext(ctx, "org.freedesktop.DBus.Properties.Get", godbus.FlagNoAutoStart, "org.freedesktop.login1.Manager", name)
	if err := call.Store(into); err != nil {
		return fault.Hint(fmt.Errorf("systemd-logind does not answer: %w", err), "systemctl unmask systemd-logind; systemctl start systemd-logind")
	}
	return nil
}

// ShuttingDown reports whether a reboot or a poweroff has begun.
func (l *Logind) ShuttingDown(ctx context.Context) (bool, error) {
	var preparing bool
	err := l.property(ctx, "PreparingForShutdown", &preparing)
	return preparing, err
}

// AwaitChange returns when the answer of ShuttingDown may have changed, or after limit. The signal itself proves
// nothing, because every local user can send one.
func (l *Logind) AwaitChange(ctx context.Context, limit time.Duration) {
	select {
	case _, open := <-l.signals:
		if !open {
			l.bus.Close() // The next call then fails, and the caller connects again.
		}
	case <-time.After(limit):
	case <-ctx.Done():
	}
}

// DelayShutdown takes a delay inhibitor. A shutdown waits until it is closed, this process ends, or the time that
// AllowDelay has set is over.
func (l *Logind) DelayShutdown(why string) (io.Closer, error) {
	inhibitor, err := l.login.Inhibit("shutdown", "iwx", why, "delay")
	if err != nil {
		return nil, fault.Hint(fmt.Errorf("systemd-logind refuses to delay a shutdown: %w", err), "journalctl -u systemd-logind")
	}
	return inhibitor, nil
}

func (l *Logind) longestDelay(ctx context.Context) (time.Duration, error) {
	var microseconds uint64
	err := l.property(ctx, "InhibitDelayMaxUSec", &microseconds)
	const forever = uint64(24 * time.Hour / time.Microsecond) // "infinity" would overflow a Duration.
	return time.Duration(min(microseconds, forever)) * time.Microsecond, err
}

// AllowDelay raises logind's InhibitDelayMaxSec to needed if it is lower. Repeat it, so that a higher value that an
// administrator sets later takes effect too.
func (l *Logind) AllowDelay(ctx context.Context, needed time.Duration) error {
	text := fmt.Sprintf("# Written by iwx-queued(8).\n[Login]\nInhibitDelayMaxSec=%.0f\n", needed.Seconds())
	written, err := atomicfile.ReadText(delayDropIn)
	if err != nil {
		return err
	}
	if written != "" && (written != text || editedSince(delayDropIn, "/etc/systemd")) {
		if err := RestoreDelay(ctx); err != nil {
			return err
		}
		written = ""
	}
	allowed, err := l.longestDelay(ctx)
	if err != nil || allowed >= needed {
		return err
	}
	if written == "" {
		if err := writeDropIn(ctx, text); err != nil {
			return err
		}
	}
	err = wait.Poll(ctx, logindLimit, time.Second, func() (bool, error) {
		allowed, err = l.longestDelay(ctx)
		return allowed >= needed, err
	})
	if errors.Is(err, context.DeadlineExceeded) {
		err = fault.New(fault.Failed, "systemd-logind delays a shutdown for only %s instead of %s", human.Duration(allowed), human.Duration(needed))
		return fault.Hint(err, "raise InhibitDelayMaxSec in the last file that sets it: systemd-analyze cat-config systemd/logind.conf")
	}
	return err
}

func writeDropIn(ctx context.Context, text string) error {
	if err := atomicfile.MkdirAll(filepath.Dir(delayDropIn), 0o755); err != nil {
		return err
	}
	if err := atomicfile.Write(delayDropIn, []byte(text), 0o644); err != nil {
		return err
	}
	return reloadLogind(ctx)
}

// RestoreDelay undoes AllowDelay. It does nothing if that has changed nothing.
func RestoreDelay(ctx context.Context) error {
	err := os.Remove(delayDropIn)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return reloadLogind(ctx)
}

// reloadLogind sends the signal itself, because the unit has no reload before systemd 253.
func reloadLogind(ctx context.Context) error { return Do(ctx, "kill --signal=HUP", logindUnit) }

// editedSince reports whether one of logind's configuration files in dir is newer than file.
func editedSince(file, dir string) bool {
	own, err := os.Stat(file)
	if err != nil {
		return false
	}
	dropIns, _ := filepath.Glob(filepath.Join(dir, "logind.conf.d", "*.conf"))
	for _, name := range append(dropIns, filepath.Join(dir, "logind.conf")) {
		info, err := os.Stat(name)
		if err == nil && wait.FileOlder(own.ModTime(), info.ModTime()) {
			return true
		}
	}
	return false
}
