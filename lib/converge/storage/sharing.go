package storage

import (
	"context"
	"crypto/rand"
	_ "embed"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"time"

	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/panics"
)

// ErrSquashed is the error of a source on which root may not make a directory for another user.
var ErrSquashed = errors.New("root cannot create user directories there")

// ErrUnsafe is the error of a source on which two servers would not agree.
var ErrUnsafe = errors.New("two servers cannot share it")

// ErrGrace is the error of a source that cannot be tested yet.
var ErrGrace = errors.New("it grants no locks yet, as for 90 seconds after its server has started")

// sharingScript makes the calls of the test. In this process, a dead server would hang them.
//
//go:embed sharing.sh
var sharingScript string

const (
	// testDir is the test user's directory in a share. It stays there for the nodes that join later, whose root cannot
	// create one.
	testDir  = ".iwx-storage-test"
	testUser = "65530" // above site.uid_range and the dynamic users of systemd
)

// SharingLimit is the time limit for a test. CephFS can take seconds for each change of the writing client.
const SharingLimit = time.Minute

// Sharing tests that two clients of an external share agree on owners, contents, names and locks. One of them watches
// and holds a lock while the other writes. Each uses a test mount with a cache of its own.
type Sharing struct {
	Command command.Func
	Dir     string // for the mount points
	Kernel  Kernel
}

// WriteService is the name of Sharing.WriteOnNode in the servers' channels. It answers with the text of the error.
const WriteService = "storage-test"

// WriteRequest asks for the writer's part of a test.
type WriteRequest struct {
	Mount Mount  `json:"mount"`
	Test  string `json:"test"` // the name of its directory
}

// Writer is Sharing.Write on this server or another.
type Writer func(context.Context, WriteRequest) error

// FromManager watches through the manager's mount while write uses that of a node.
func (s Sharing) FromManager(ctx context.Context, manager, node Mount, write Writer) error {
	return s.mounted(ctx, manager, func(ctx context.Context, dir string) error {
		test := rand.Text()
		_, err := s.Command(ctx, "install", "-d", "-o", testUser, "-g", testUser, dir, filepath.Join(dir, test))
		if exit, _ := errors.AsType[*exec.ExitError](err); exit != nil && ctx.Err() == nil {
			return fmt.Errorf("%w: %s", ErrSquashed, lastLine(exit.Stderr))
		} else if err != nil {
			return err
		}
		return s.watch(ctx, dir, test, func(ctx context.Context) error { return write(ctx, WriteRequest{node, test}) })
	})
}

// Write takes the writer's part, with the mount of an ordinary node.
func (s Sharing) Write(ctx context.Context, r WriteRequest) error {
	return s.mounted(ctx, r.Mount, func(ctx context.Context, dir string) error {
		if r.Mount.isCeph() {
			if _, err := s.Command(ctx, "mkdir", filepath.Join(dir, r.Test, "root")); err == nil {
				return fmt.Errorf("%w: root on a node can change files, because the key of the nodes lacks root_squash", ErrUnsafe)
			}
		}
		return s.run(ctx, dir, "writer", r.Test)
	})
}

// WriteOnNode is like Write, but first checks that this node can safely keep using the mount.
func (s Sharing) WriteOnNode(ctx context.Context, r WriteRequest) error {
	if err := s.checkKernel(ctx, r.Mount); err != nil {
		return err
	}
	return s.Write(ctx, r)
}

func (s Sharing) checkKernel(ctx context.Context, m Mount) error {
	if !m.squashesRoot() {
		return nil
	}
	_, _ = s.Command(ctx, "modprobe", "ceph") // If this fails, the version decides.
	return s.Kernel.admit()
}

// FromNewNode takes both parts on a node that joins, since an NFS server can treat each address differently. It fails
// only if the share is unsafe, and passes one that the manager has never tested.
func (s Sharing) FromNewNode(ctx context.Context, m Mount) error {
	if m.isCeph() {
		return s.checkKernel(ctx, m) // Ceph goes by the key, which the manager has tested.
	}
	ctx, cancel := context.WithTimeout(ctx, 2*TryLimit) // A slow server must not keep the node from mounting it.
	defer cancel()
	err := s.mounted(ctx, m, func(ctx context.Context, dir string) error {
		if _, err := s.Command(ctx, "test", "-d", dir); err != nil {
			return err
		}
		test := rand.Text()
		return s.watch(ctx, dir, test, func(ctx context.Context) error {
			return s.mounted(ctx, m, func(ctx context.Context, dir string) error { return s.run(ctx, dir, "writer", test) })
		})
	})
	if !errors.Is(err, ErrUnsafe) {
		return nil // If the share cannot be mounted, the real mount says why.
	}
	return fault.Hint(fmt.Errorf("%s: %w", m.Source, err), "correct its export to this server; see iwx-storage(7)")
}

// mounted calls use with the directory for tests in a test mount.
func (s Sharing) mounted(ctx context.Context, m Mount, use func(ctx context.Context, dir string) error) error {
	return try(ctx, s.Command, s.Dir, SharingLimit, m, "rw", func(ctx context.Context, point string) error {
		return use(ctx, filepath.Join(point, testDir))
	})
}

// watch takes the watcher's part while write runs. The first of them to fail ends the other.
func (s Sharing) watch(ctx context.Context, dir, test string, write func(context.Context) error) error {
	both, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	written := make(chan struct{})
	go func() {
		defer close(written)
		if err := panics.Catch(func() error { return write(both) }); err != nil {
			fail(err)
		}
	}()
	if err := s.run(both, dir, "watcher", test); err != nil {
		fail(err)
	}
	<-written
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupLimit)
	defer cancel()
	_ = s.run(ctx, dir, "cleaner", test) // A few small files do no harm.
	return context.Cause(both)
}

// passingFault matches the errors of a full or slow server, which say nothing about sharing.
var passingFault = input.Pattern(`No space left on device|Disk quota exceeded|(Input/output|I/O) error`)

// run runs a part of the script. Root enters the directory, because the user has no way into the test mount.
func (s Sharing) run(ctx context.Context, dir, part, test string) error {
	_, err := s.Command(ctx, "env", "-C", dir, "setpriv", "--reuid", testUser, "--regid", testUser, "--clear-groups",
		"sh", "-c", sharingScript, "sh", part, test)
	switch exit, _ := errors.AsType[*exec.ExitError](err); {
	case exit == nil || ctx.Err() != nil:
		return err
	case exit.ExitCode() == 4:
		return ErrGrace
	case passingFault().Match(exit.Stderr):
		return fmt.Errorf("cannot write a test file: %s", passingFault().Find(exit.Stderr))
	case exit.ExitCode() == 3:
		return fmt.Errorf("%w: %s", ErrUnsafe, lastLine(exit.Stderr))
	default:
		return fault.WithStderr(err)
	}
}
