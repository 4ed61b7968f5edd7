package snapshot

import (
	"context"
	"crypto/rand"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/local"
	"iwx/lib/sys/testenv"
)

// noise returns text that does not compress.
func noise(size int) string {
	data := make([]byte, size)
	rand.Read(data)
	return string(data)
}

// gate makes other processes block when they open file. It returns functions that wait until one does, and let it
// continue.
func gate(t *testing.T, file string) (reached, release func()) {
	t.Helper()
	f, err := os.Open(file)
	must(t, err)
	t.Cleanup(func() { f.Close() })
	_, err = unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
	must(t, err)
	return func() {
		testenv.Until(t, "restic opens "+file, func() bool {
			lease, _ := unix.FcntlInt(f.Fd(), unix.F_GETLEASE, 0)
			return lease != unix.F_WRLCK
		})
	}, func() { f.Close() }
}

func mount(t *testing.T, source, target, kind string, flags uintptr, options string) {
	t.Helper()
	must(t, unix.Mount(source, target, kind, flags, options))
	t.Cleanup(func() { must(t, unix.Unmount(target, unix.MNT_DETACH)) })
}

// backdate takes a snapshot as if it were some days ago.
func backdate(t *testing.T, server *local.Server, r *Repository, days int) {
	t.Helper()
	_, err := r.backupFiles(t.Context(), relative(Source(server)), "--host", r.cluster, "--time", time.Now().AddDate(0, 0, -days).Format(time.DateTime))
	must(t, err)
}

// TestOddFiles: a file that vanishes is no fault, and a path that is too long is not the same as an unreadable file.
func TestOddFiles(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	server, r := repository(t)
	share := filepath.Join(server.Root, "srv/iwx")
	for _, name := range []string{"a", "unreadable", "vanishes"} {
		write(t, filepath.Join(share, name), "x")
	}
	mount(t, "/proc/self/mem", share+"/unreadable", "", unix.MS_BIND, "") // reading it fails with EIO
	root, err := os.OpenRoot(share)
	must(t, err)
	defer root.Close()
	must(t, root.MkdirAll(strings.Repeat(strings.Repeat("d", 20)+"/", 200), 0o755))
	must(t, r.Prepare(t.Context(), true))

	reached, release := gate(t, share+"/a")
	done := make(chan error)
	var saved *Saved
	go func() {
		var err error
		saved, err = r.Save(t.Context(), Content{Paths: Source(server)})
		done <- err
	}()
	reached()
	must(t, root.Remove("vanishes"))
	release()
	must(t, <-done)
	if len(saved.TooDeep) != 1 || len(saved.Unread) != 1 || !strings.HasSuffix(saved.Unread[0], "srv/iwx/unreadable: input/output error") {
		t.Errorf("too deep: %q; unread: %q", saved.TooDeep, saved.Unread)
	}

	// In a stage, the deepest paths are longer still.
	to := t.TempDir()
	skipped, err := r.Restore(t.Context(), Snapshot{ID: saved.ID}, []string{"/srv/iwx"}, to)
	if _, missing := os.Stat(to + "/srv/iwx/a"); err != nil || missing != nil || skipped.Damaged != nil || skipped.TooDeep == nil {
		t.Errorf("%v, %v; damaged: %.200q", err, missing, skipped.Damaged)
	}
}

// TestKilled: the lock of a killed restic blocks neither reading nor pruning. A running one is left alone.
func TestKilled(t *testing.T) {
	t.Parallel()
	server, r := repository(t)
	file := filepath.Join(server.Root, "srv/iwx/file")
	write(t, file, "x")
	must(t, r.Prepare(t.Context(), true))
	reached, release := gate(t, file)
	cmd := exec.CommandContext(t.Context(), "restic", "backup", file)
	cmd.Env = r.environ(false)
	must(t, cmd.Start())
	reached()
	fails(t, r.Prune(t.Context(), time.Now()), "is locked by PID", "try again")
	must(t, cmd.Process.Kill())
	_ = cmd.Wait()
	release()

	reader := open(t, server)
	if err := r.Prune(t.Context(), time.Now()); !errors.Is(err, ErrInUse) {
		t.Errorf("pruned during a restore: %v", err)
	}
	reader.Close()
	must(t, r.Prune(t.Context(), time.Now()))
}

// TestFullAndReadOnly: a full repository recovers by pruning, and both kinds fail at once and can be read.
func TestFullAndReadOnly(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	server, r := repository(t)
	r.settings.KeepDaily, r.settings.KeepWeekly = 1, 1
	must(t, os.Mkdir(r.location, 0o700))
	mount(t, "tmpfs", r.location, "tmpfs", 0, "size=5m")
	must(t, r.Prepare(t.Context(), true))
	file := filepath.Join(server.Root, "srv/iwx/file")
	write(t, file, noise(3<<20))
	backdate(t, server, r, 30)
	write(t, file, "small")
	backdate(t, server, r, 20)

	write(t, file, noise(3<<20))
	_, err := r.Save(t.Context(), Content{Paths: Source(server)})
	if !errors.Is(err, ErrFull) || strings.Contains(err.Error(), "\n") {
		t.Fatalf("got %v", err)
	}
	// Leave room for the lock, but not for a new index.
	filler := filepath.Join(r.location, "filler")
	_ = os.WriteFile(filler, make([]byte, 5<<20), 0o600)
	info, err := os.Stat(filler)
	must(t, err)
	must(t, os.Truncate(filler, info.Size()-4096))
	must(t, r.Prune(t.Context(), time.Now()))
	write(t, file, noise(2<<20))
	s, _ := save(t, server, r)

	must(t, unix.Mount("", r.location, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""))
	_, err = r.Save(t.Context(), Content{Paths: Source(server)})
	fails(t, err, "does not allow changes", "check that it is writable")
	to := t.TempDir()
	_, err = r.Restore(t.Context(), s, []string{"/srv/iwx"}, to)
	must(t, err)
	must(t, exec.Command("cmp", file, to+"/srv/iwx/file").Run())
}

// TestHang: restic is stopped when the server never answers, and the error does not have the password.
func TestHang(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer silent.Close()
	server, _ := repository(t)
	server.Config.Backup.Repository, server.Config.Backup.Timeout = "rest:http://ann:s3cret@"+silent.Addr().String()+"/", time.Second
	err = open(t, server).Prepare(t.Context(), true)
	fails(t, err, "rest:http://ann:***@"+silent.Addr().String()+"/: no progress for 1s", "ann:***@")
	silent.Close()
	if err := open(t, server).Prepare(t.Context(), true); err == nil || strings.Contains(err.Error(), "s3cret") {
		t.Errorf("got %v", err)
	}
}

// TestAppendOnly uses rclone's server, which refuses deletions.
func TestAppendOnly(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "rclone")
	dir := t.TempDir()
	address := testenv.FreePort(t, "127.0.0.1").String()
	ctx, stop := context.WithCancel(t.Context())
	cmd := exec.CommandContext(ctx, "rclone", "serve", "restic", "--append-only", "--addr", address, dir)
	must(t, cmd.Start())
	defer func() { stop(); _ = cmd.Wait() }()
	testenv.Until(t, "rclone listens", func() bool {
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	})

	server, other := repository(t)
	other.Close()
	server.Config.Backup.Repository, server.Config.Backup.KeepDaily, server.Config.Backup.KeepWeekly = "rest:http://"+address+"/", 1, 1
	r := open(t, server)
	write(t, filepath.Join(server.Root, "srv/iwx/file"), "x")
	save(t, server, r)
	backdate(t, server, r, 30)
	fails(t, r.Prune(t.Context(), time.Now()), "does not allow changes", "set backup.append_only = true")
	if damage, err := r.Check(t.Context(), []int{1}); damage != nil || err != nil {
		t.Errorf("%+v, %v", damage, err)
	}
}

func allParts() (parts []int) {
	for part := range Parts {
		parts = append(parts, part+1)
	}
	return parts
}

// TestDamage changes four bytes of a file's data in the repository. The pack also has a file that was deleted since.
func TestDamage(t *testing.T) {
	t.Parallel()
	for name, stillLive := range map[string]bool{"live": true, "deleted": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server, r := repository(t)
			share := filepath.Join(server.Root, "srv/iwx")
			big := noise(400 << 10)
			for name, text := range map[string]string{"big: [1]": big, "big": "intact", "deleted": "only in the snapshot"} {
				write(t, filepath.Join(share, name), text)
			}
			save(t, server, r)
			save(t, server, r) // it shares the directory with the first
			must(t, os.Remove(share+"/deleted"))
			if !stillLive {
				must(t, os.Remove(share+"/big: [1]"))
			}
			packs, _ := filepath.Glob(r.location + "/data/*/*")
			for _, pack := range packs {
				if data, _ := os.ReadFile(pack); len(data) > len(big) {
					copy(data[len(big)/2:], "oops")
					must(t, errors.Join(os.Remove(pack), os.WriteFile(pack, data, 0o400)))
				}
			}

			// restored returns the files that come back whole, and fails on others.
			restored := func(snapshot int) (names []string, damaged []string) {
				t.Helper()
				list, err := r.Snapshots(t.Context(), time.Now())
				if err != nil || len(list) != 2 {
					t.Fatalf("%v, %v", list, err)
				}
				to := t.TempDir()
				skipped, err := r.Restore(t.Context(), list[snapshot], []string{"/srv/iwx"}, to)
				must(t, err)
				files, _ := os.ReadDir(to + "/srv/iwx")
				for _, f := range files {
					text, _ := os.ReadFile(filepath.Join(to, "srv/iwx", f.Name()))
					if !slices.Contains([]string{big, "intact", "only in the snapshot"}, string(text)) {
						t.Errorf("%s has the wrong content", f.Name())
					}
					names = append(names, f.Name())
				}
				return names, skipped.Damaged
			}
			intact, bad := []string{"big", "deleted"}, []string{"/srv/iwx/big: [1]"}
			if names, damaged := restored(0); !slices.Equal(names, intact) || !slices.Equal(damaged, bad) {
				t.Errorf("restored %q, damaged %q", names, damaged)
			}

			damage, err := r.Check(t.Context(), allParts())
			if damage == nil {
				t.Fatalf("no damage: %v", err)
			}
			parts := slices.DeleteFunc(allParts(), func(part int) bool { return !damage.In(part) })
			if again, err := r.Check(t.Context(), parts); len(parts) != 1 || again == nil {
				t.Errorf("the damage is not in parts %v: %v", parts, err)
			}
			lost, err := r.Repair(t.Context(), damage, Source(server), time.Now())
			must(t, err)
			damage, err = r.Check(t.Context(), allParts())
			must(t, err)
			names, damaged := restored(0)
			if older, _ := restored(1); !slices.Equal(older, names) {
				t.Errorf("the older snapshot has %q, the newer %q", older, names)
			}
			switch {
			case stillLive && (damage != nil || len(names) != 3 || lost != nil):
				t.Errorf("not healed: %+v; restored %q, lost %q", damage, names, lost)
			case !stillLive && (!slices.Equal(names, intact) || !slices.Equal(append(lost, damaged...), bad) || (damage == nil) != r.isModern(t.Context())):
				t.Errorf("%+v; restored %q, lost %q, damaged %q", damage, names, lost, damaged)
			}
		})
	}
}
