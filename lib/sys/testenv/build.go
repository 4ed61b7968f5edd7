package testenv

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

// Build builds programs of this suite, such as "iwx-attempt", into a directory. It takes its flags from the
// environment, like the tests themselves, so no package is compiled twice.
func Build(dir string, programs ...string) error {
	for _, name := range programs {
		// Unlike go build, go run caches the linked program. It runs "cp PROGRAM DIR".
		if err := run("go", "run", "-exec", "cp", "iwx/cmd/"+name, dir); err != nil {
			return err
		}
	}
	return nil
}

// HasCommit reports whether this is the services tier, and the source is a clone that has the commit.
func HasCommit(commit string) bool {
	return Services() && run("git", "cat-file", "-e", commit+"^{commit}") == nil
}

// Earlier returns a directory with the tools of an earlier commit, built with that commit's own go.mod. The first
// call takes a minute; the result is kept in the user's cache directory.
func Earlier(commit string) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(cache, "iwx-releases", commit)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}

	// Tests that need the same release wait for a single build.
	lock, err := os.Open(dir)
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", err
	}
	tools, source := filepath.Join(dir, "bin"), filepath.Join(dir, "source")
	if _, err := os.Stat(tools); err == nil {
		return tools, nil
	}

	top, err := exec.Command("git", "rev-parse", "--show-toplevel").Output()
	if err := errors.Join(err, os.RemoveAll(source), os.Mkdir(source, 0o755)); err != nil {
		return "", err
	}
	defer os.RemoveAll(source)
	for _, step := range [][]string{
		{"git", "-C", strings.TrimSpace(string(top)), "archive", "-o", source + "/source.tar", commit},
		{"tar", "-xf", source + "/source.tar", "-C", source},
		{"go", "build", "-C", source, "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o", "bin/", "./cmd/..."},
	} {
		if err := run(step...); err != nil {
			return "", err
		}
	}
	return tools, os.Rename(source+"/bin", tools)
}

// run runs a step of a build, and returns its output as part of the error.
func run(args ...string) error {
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return nil
}
