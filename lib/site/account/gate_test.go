package account

import (
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/sys/testenv"
)

const webGID = 33

// visitor is a user with a primary group.
type visitor struct{ uid, gid uint32 }

// expectAccess fails unless exactly the wanted visitors can enter a directory.
func expectAccess(t *testing.T, path string, want map[visitor]bool) {
	t.Helper()
	dir, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	for who, admitted := range want {
		if got := canEnter(dir, who.uid, who.gid); got != admitted {
			t.Errorf("%s admits %d:%d: %v, want %v", path, who.uid, who.gid, got, admitted)
		}
	}
}

// openHome creates a user's directory as earlier releases did.
func openHome(t *testing.T, path string, gid int) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(path, 0o700), os.Chown(path, 0, gid), os.Chmod(path, listedMode)); err != nil {
		t.Fatal(err)
	}
}

func TestNewHomeAdmitsNoOtherCustomer(t *testing.T) {
	testenv.NeedRoot(t)
	homes, s := Homes{Root: t.TempDir(), GID: webGID}, spec("ann", 20000).Site
	if err := homes.Make(t.Context(), &s); err != nil {
		t.Fatal(err)
	}
	expectAccess(t, filepath.Join(homes.Root, s.Dir), map[visitor]bool{
		{20000, 20000}: true, {webGID, webGID}: true, {squashedRoot, squashedRoot}: true, {20001, 20001}: false, {1000, 1000}: false,
	})
}

func TestCloseAll(t *testing.T) {
	testenv.NeedRoot(t)
	homes := Homes{Root: t.TempDir(), GID: webGID}
	ann, other := filepath.Join(homes.Root, "home/ann"), filepath.Join(homes.Root, "home/other")
	openHome(t, ann, 20000)
	openHome(t, other, 0)
	for range 2 {
		if count, err := homes.CloseAll("/home", site.UIDs{First: 20000, Last: 29999}); count != 1 || err != nil {
			t.Fatal(count, err)
		}
	}
	expectAccess(t, ann, map[visitor]bool{{20000, 20000}: true, {webGID, webGID}: true, {20001, 20001}: false})
	expectAccess(t, other, map[visitor]bool{{20001, 20001}: true})
}

func TestCloseKeepsEntries(t *testing.T) {
	testenv.NeedRoot(t)
	ann := filepath.Join(t.TempDir(), "ann")
	openHome(t, ann, 20000)
	const added = 998
	for _, gid := range []int{added, webGID} {
		if err := (Homes{GID: gid}).Close(ann); err != nil {
			t.Fatal(err)
		}
	}
	expectAccess(t, ann, map[visitor]bool{{added, added}: true, {webGID, webGID}: true, {20001, 20001}: false})
}

func TestCloseAdmitsUnmanagedWebServer(t *testing.T) {
	testenv.NeedRoot(t)
	ann := filepath.Join(t.TempDir(), "ann")
	const caddy = 997
	openHome(t, filepath.Join(ann, site.RootName), caddy)
	openHome(t, ann, 20000)
	if err := (Homes{}).Close(ann); err != nil {
		t.Fatal(err)
	}
	expectAccess(t, ann, map[visitor]bool{{caddy, caddy}: true, {20001, 20001}: false})
}

// A copy on a file system without lists has the mode 0750, which would lock the web server out.
func TestCloseWithoutLists(t *testing.T) {
	testenv.NeedRoot(t)
	parent := t.TempDir()
	if err := unix.Mount("none", parent, "ramfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	defer unix.Unmount(parent, unix.MNT_DETACH)
	ann := filepath.Join(parent, "ann")
	if err := os.Mkdir(ann, closedMode); err != nil {
		t.Fatal(err)
	}
	if err := (Homes{GID: webGID}).Close(ann); !errors.Is(err, ErrNoACL) {
		t.Fatal(err)
	}
	expectAccess(t, ann, map[visitor]bool{{webGID, webGID}: true})
}

func TestNFSList(t *testing.T) {
	const want = "00000005" +
		"00000000" + "00000000" + "001601e7" + "00000006" + "4f574e4552400000" + // OWNER@
		"00000000" + "00000000" + "001200a0" + "00000005" + "3635353334000000" + // 65534
		"00000000" + "00000040" + "001200a1" + "00000006" + "47524f5550400000" + // GROUP@
		"00000000" + "00000040" + "001200a0" + "00000002" + "33330000" + // 33
		"00000000" + "00000000" + "00120080" + "00000009" + "45564552594f4e4540000000" // EVERYONE@
	if got := hex.EncodeToString(nfsList(webGID)); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
