package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// el is the release that stands in for Enterprise Linux, see elimage/build.
const el = "el"

// bare is Debian 13 without iwx and the programs that it runs, see bareimage/build.
const bare = "bare"

// Release is a system for which iwx is built.
type Release struct {
	Suite string // of Debian, as the mirrors call it
	PHP   string // the version of its packages
}

// releases returns the releases by their numbers.
func releases() map[string]Release {
	return map[string]Release{"12": {"bookworm", "8.2"}, "13": {"trixie", "8.4"}, bare: {"trixie", "8.4"}, el: {"bookworm", "8.2"}}
}

//go:embed image bareimage elimage
var recipeFiles embed.FS

// Recipe has everything that determines the disk image: the files in image, and the user-mode
// kernel of this machine, whose modules are in it.
type Recipe struct {
	Files  fs.FS  // the files of image, at its root
	Suite  string // of the servers' Debian
	Kernel string // version of the user-mode kernel, "6.1.176"
	Base   string // directory of the image of which this one is made, "" for none
}

// thisRecipe returns the recipe for servers with a suite, on this machine.
func thisRecipe(suite string) (Recipe, error) {
	files, err := fs.Sub(recipeFiles, "image")
	if err != nil {
		return Recipe{}, err
	}
	out, err := exec.Command("linux.uml", "--version").Output()
	if err != nil {
		return Recipe{}, fmt.Errorf("linux.uml --version: %w; what the lab needs is brought in by: testscripts/run/prepare lab", err)
	}
	return Recipe{Files: files, Suite: suite, Kernel: strings.TrimSpace(string(out))}, nil
}

// policyDir returns the directory with the SELinux policy that testscripts/lab/policy has compiled.
func policyDir() string { return filepath.Join(cacheDir(), "policy") }

// ImageOf returns the image of a release, as Image does.
func ImageOf(ctx context.Context, name string) (dir string, release func(), err error) {
	r, err := thisRecipe(releases()[name].Suite)
	if err != nil {
		return "", nil, err
	}
	if name != el && name != bare {
		return Image(ctx, r)
	}
	var policyTime int64
	if name == el {
		policy, err := os.Stat(policyDir())
		if err != nil {
			return "", nil, fmt.Errorf("the policy of SELinux: %w; to compile it: testscripts/lab/policy", err)
		}
		policyTime = policy.ModTime().Unix()
	}
	if r.Base, release, err = Image(ctx, r); err != nil {
		return "", nil, err
	}
	defer release()
	if r.Files, err = fs.Sub(recipeFiles, name+"image"); err != nil {
		return "", nil, err
	}
	r.Suite, r.Kernel = name, fmt.Sprint(r.Kernel, r.Base, policyTime) // the key changes with either
	return Image(ctx, r)
}

// Key names the image: 16 hexadecimal digits of the SHA-256 over the recipe.
// The same recipe has the same key on every machine.
func (r Recipe) Key() (string, error) {
	h := sha256.New()
	fmt.Fprintf(h, "%s\n%s\n", r.Suite, r.Kernel)
	err := fs.WalkDir(r.Files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := fs.ReadFile(r.Files, name)
		fmt.Fprintf(h, "%s %d\n%s", name, len(text), text)
		return err
	})
	return hex.EncodeToString(h.Sum(nil)[:8]), err
}

// cacheDir returns the directory for images, which only root can read: they have a login key.
func cacheDir() string {
	if dir := os.Getenv("XDG_CACHE_HOME"); dir != "" {
		return filepath.Join(dir, "iwx-lab")
	}
	return "/var/cache/iwx-lab"
}

// Image returns the directory with the disk and the key for the recipe, and a function
// that releases it. If there is no such image yet, it builds one. If two labs need the
// same image, the second one waits for the first. A directory gets its final name after
// the build, so it is always complete. Unused images of
// other recipes for the same suite and major version of the kernel are removed.
func Image(ctx context.Context, r Recipe) (dir string, release func(), err error) {
	key, err := r.Key()
	if err != nil {
		return "", nil, err
	}
	cache := cacheDir()
	if err := os.MkdirAll(cache, 0o700); err != nil {
		return "", nil, err
	}
	unlock, err := lockFile(filepath.Join(cache, "lock"), unix.LOCK_EX)
	if err != nil {
		return "", nil, err
	}
	defer unlock()
	major, _, _ := strings.Cut(r.Kernel, ".")
	dir = filepath.Join(cache, r.Suite+major+"-"+key)
	if err := discard(cache, r.Suite+major, dir); err != nil {
		return "", nil, err
	}
	if !whole(dir) {
		fmt.Println("building the servers' disk image, which is kept in", cache)
		if err := build(ctx, r, dir); err != nil {
			return "", nil, err
		}
	}
	release, err = lockFile(filepath.Join(dir, "lock"), unix.LOCK_SH|unix.LOCK_NB)
	return dir, release, err
}

// discard removes the images of a suite that are neither needed nor in use.
func discard(cache, suite, wanted string) error {
	images, err := filepath.Glob(filepath.Join(cache, suite+"-*"))
	if err != nil {
		return err
	}
	for _, dir := range images {
		if dir == wanted {
			continue
		}
		release, err := lockFile(filepath.Join(dir, "lock"), unix.LOCK_EX|unix.LOCK_NB)
		if errors.Is(err, unix.EWOULDBLOCK) {
			continue
		}
		if err != nil {
			return err
		}
		err = os.RemoveAll(dir)
		release()
		if err != nil {
			return err
		}
	}
	return nil
}

// whole reports whether an image is usable. If its disk was truncated, or its key is missing, it is
// built again.
func whole(dir string) bool {
	disk, err := os.Stat(filepath.Join(dir, "disk.img"))
	if err != nil || disk.Size() < 1<<30 {
		return false
	}
	key, err := os.Stat(filepath.Join(dir, "key"))
	return err == nil && key.Size() > 0
}

// build builds the image in a new directory, and moves that into place.
func build(ctx context.Context, r Recipe, dir string) error {
	work := dir + ".new"
	for _, old := range []string{work, dir} {
		if err := os.RemoveAll(old); err != nil {
			return err
		}
	}
	recipe := filepath.Join(work, "recipe")
	if err := os.CopyFS(recipe, r.Files); err != nil {
		return err
	}
	mirror, err := Mirror(os.DirFS("/"))
	if err != nil {
		return err
	}
	var log bytes.Buffer
	cmd := exec.CommandContext(ctx, "bash", filepath.Join(recipe, "build"), work, r.Suite, mirror)
	cmd.Stdout, cmd.Stderr = &log, &log
	cmd.Env = append(os.Environ(), "BASE="+r.Base, "POLICY="+policyDir())
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) } // Its children would go on for minutes.
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("building the disk image: %w\n%s", err, lastLines(log.String(), 30))
	}
	return os.Rename(work, dir)
}

// lockFile takes a lock, and returns a function that releases it. It blocks, unless how has
// LOCK_NB.
func lockFile(name string, how int) (func(), error) {
	file, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(file.Fd()), how); err != nil {
		file.Close()
		return nil, err
	}
	return func() { file.Close() }, nil
}

// lastLines returns the end of a text, at most n lines.
func lastLines(text string, n int) string {
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}
