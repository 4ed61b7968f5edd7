package standby_test

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster/standby"
	"iwx/lib/sys/reserve"
)

// TestFullMirror checks that a full mirror keeps what the manager still has, and recovers once the manager has less.
func TestFullMirror(t *testing.T) {
	t.Parallel()
	const noSpace = "fallocate -l $(($(df -B1 --output=avail . | tail -n 1) - 65536)) ../other"
	for _, c := range []struct{ name, fill, change, kept, cure string }{
		{"renamed", noSpace, "mv site new; mkdir site; mv log log.1; echo more >>log.1", "test -s site/index -a -s log", "rm large"},
		{"replaced", noSpace, "mv large video", "test -s large", "rm video; yes | head -c 1900K >next"},
		{"no room for both names", noSpace, "mv large video; rm medium", "test -s large -a ! -e medium", "rm video"},
		{"full during the copy", noSpace + "; truncate -s -1M ../other", "mv large video", "test -s large", "rm video"},
		{"inodes", "cd ..; seq $(($(stat -f -c %d .) - 3)) | xargs touch", "mv site new", "test -s site/index", "rm -r many"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			w := newWatched(t, nil)
			must(t, unix.Mount("none", w.spec.Directory, "tmpfs", 0, "size=8m,nr_inodes=500"))
			t.Cleanup(func() { must(t, unix.Unmount(w.spec.Directory, unix.MNT_DETACH)) })
			w.shell(t, "mkdir site many; echo a >site/index; echo bb >log; yes | head -c 2200K >large; yes | head -c 300K >medium; cd many; seq 30 | xargs touch")
			before := w.run(t)
			w.shell(t, c.change+"; cd "+w.copy+"; "+c.fill)
			if !w.follow(t) {
				t.Error("it does not ask for a scan")
			}
			state, err := w.Run(t.Context(), w.spec)
			if !errors.Is(err, reserve.ErrFull) || state.Shares["/srv/iwx"].Missed != standby.NoRoom || !state.AsOf().Equal(before.AsOf()) {
				t.Errorf("%+v: %v", state, err)
			}
			if !w.mirrorHas(c.kept) {
				t.Errorf("expected %s:\n%s", c.kept, w.differences(t))
			}
			w.shell(t, c.cure)
			w.follow(t)
			if state, diff := w.run(t), w.differences(t); diff != "" || state.Shares["/srv/iwx"].Missed != "" {
				t.Errorf("it has not recovered: %+v\n%s", state, diff)
			}
		})
	}
}
