package teardown

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

// inOwnMounts runs the test again in a mount namespace of its own, and reports whether this is that run.
func inOwnMounts(t *testing.T) bool {
	testenv.NeedRoot(t)
	if os.Getenv("IWX_TEST_OWN_MOUNTS") != "" {
		return true
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), "IWX_TEST_OWN_MOUNTS=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return false
}

// fakeSystemctl fails from the call on whose number is in the file "fails".
const fakeSystemctl = `#!/bin/sh
cd "$(dirname "$0")"
echo "$2" >>calls
if test -e fails && test $(wc -l <calls) -ge $(cat fails); then exit 1; fi
case $2 in
enable) touch enabled ;;
disable) rm -f enabled ;;
show) echo active ;;
esac
`

// promoted is a manager whose share is mounted from the mirror's directory.
type promoted struct {
	*testing.T
	setup                 *Setup
	files, path, unitFile string
}

func newPromoted(t *testing.T) *promoted {
	root := t.TempDir()
	p := &promoted{T: t, setup: &Setup{Paths: host.At(root)}, files: root + "/mirror", path: root + "/www", unitFile: root + "/etc/systemd/system/www.mount"}
	p.must(unix.Mount("none", root, "tmpfs", 0, "size=1m"))
	t.Cleanup(func() { p.must(unix.Unmount(root, unix.MNT_DETACH)) })
	p.write(p.files+"/index", "page")
	p.write(p.unitFile, fmt.Sprintf("[Unit]\n[Mount]\nWhat=%s\nWhere=%s\nOptions=bind\n", p.files, p.path))
	p.write(root+"/systemctl", fakeSystemctl)
	p.write(root+"/enabled", "")
	t.Setenv("PATH", root+":"+os.Getenv("PATH"))
	p.must(os.Mkdir(p.path, 0o755))
	p.boot()
	return p
}

func (p *promoted) must(err error) {
	p.Helper()
	if err != nil {
		p.Fatal(err)
	}
}

func (p *promoted) write(path, text string) {
	p.must(atomicfile.WriteWithDir(path, []byte(text), 0o755))
}

// boot unmounts the share, and mounts it again if systemd would.
func (p *promoted) boot() {
	if err := unix.Unmount(p.path, 0); !errors.Is(err, unix.EINVAL) {
		p.must(err)
	}
	unit, err := atomicfile.ReadText(p.unitFile)
	p.must(err)
	isSkipped := strings.Contains(unit, "\nConditionPathExists="+p.files+"\n") && atomicfile.IsMissing(p.files)
	if unit == "" || isSkipped || atomicfile.IsMissing(p.setup.Root+"/enabled") {
		return
	}
	p.must(os.MkdirAll(p.files, 0o755))
	p.must(unix.Mount(p.files, p.path, "", unix.MS_BIND, ""))
}

func (p *promoted) returnShares() (kept []string, err error) {
	p.Helper()
	notes := []state.Undo{{Kind: Unit, Target: "www.mount"}, {Kind: File, Target: "/etc/systemd/system/www.mount"}}
	rest, kept, err := p.setup.returnShares(p.Context(), notes)
	if err == nil && len(rest) > 0 {
		p.Errorf("the mount would still be stopped or removed: %v", rest)
	}
	return kept, err
}

func (p *promoted) expectFiles(when string) {
	p.Helper()
	if text, err := os.ReadFile(p.path + "/index"); string(text) != "page" {
		p.Fatalf("%s, the file is not at its path: %v", when, err)
	}
}

// finish runs returnShares once more, and expects the files to be moved.
func (p *promoted) finish() {
	p.Helper()
	kept, err := p.returnShares()
	p.must(err)
	p.expectFiles("in the end")
	if kept != nil || atomicfile.Exists(p.files) || atomicfile.Exists(p.unitFile) || atomicfile.Exists(p.setup.Root+"/enabled") {
		p.Fatalf("the mirror's directory or its unit is left: %q", kept)
	}
}

func TestReturnSharesInterrupted(t *testing.T) {
	if !inOwnMounts(t) {
		return
	}
	for _, boots := range []bool{false, true} {
		for call := 1; call <= 2; call++ {
			p := newPromoted(t)
			p.write(p.setup.Root+"/fails", fmt.Sprint(call))
			if _, err := p.returnShares(); err == nil {
				t.Fatalf("systemctl was not called %d times", call)
			}
			if boots {
				p.boot()
			}
			p.expectFiles(fmt.Sprintf("after an interruption at call %d", call))
			p.must(os.Remove(p.setup.Root + "/fails"))
			p.finish()
		}
	}
}

func TestReturnSharesOnFullDisk(t *testing.T) {
	if !inOwnMounts(t) {
		return
	}
	p := newPromoted(t)
	filler := filepath.Join(p.setup.Root, "filler")
	if err := os.WriteFile(filler, make([]byte, 2<<20), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("the disk is not full: %v", err)
	}
	if _, err := p.returnShares(); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("on a full disk: %v", err)
	}
	p.boot()
	p.expectFiles("on a full disk")
	p.must(os.Remove(filler))
	p.finish()
}

func TestReturnSharesInUse(t *testing.T) {
	if !inOwnMounts(t) {
		return
	}
	p := newPromoted(t)
	log, err := os.Create(p.path + "/log")
	p.must(err)
	defer log.Close()
	p.must(os.Mkdir(p.path+"/uploads", 0o755))
	p.must(unix.Mount("none", p.path+"/uploads", "tmpfs", 0, ""))
	p.write(p.path+"/uploads/photo", "")

	kept, err := p.returnShares()
	p.must(err)
	if len(kept) != 1 || !strings.HasSuffix(kept[0], "/uploads is mounted inside it") || atomicfile.IsMissing(p.path+"/uploads/photo") {
		t.Fatalf("with a mount inside the share: %q", kept)
	}

	p.must(unix.Unmount(p.path+"/uploads", 0))
	p.finish()
	_, err = log.WriteString("still open")
	p.must(err)
	if text, _ := os.ReadFile(p.path + "/log"); string(text) != "still open" {
		t.Errorf("the open file has %q", text)
	}
}
