package packages_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/sys/testenv"
)

// TestVersion: each commit has a higher version than those before it, also for dpkg and rpm. Source
// from make dist has that of its commit, and a shallow clone or a plain archive has the changelog's, with a suffix.
func TestVersion(t *testing.T) {
	testenv.Need(t, "git", "make", "dpkg", "rpm")
	know(t)
	if _, err := os.Stat(filepath.Join(root, ".git")); err != nil {
		t.Skip("this source has no history")
	}
	dir := t.TempDir()
	clone, shallow := filepath.Join(dir, "clone"), filepath.Join(dir, "shallow")
	version := func(source string) string {
		return strings.TrimSpace(run(t, filepath.Join(source, "packaging/version")))
	}

	run(t, "git", "clone", "-q", ".", clone)
	versions := []string{"0.1.0", version(clone)} // 0.1.0 is that of all commits before versions had their number
	commit(t, clone)
	versions = append(versions, version(clone))
	for i, newer := range versions[1:] {
		run(t, "dpkg", "--compare-versions", versions[i], "lt", newer)
		if got := run(t, "rpm", "--eval", `%{lua:print(rpm.vercmp("`+versions[i]+`", "`+newer+`"))}`); got != "-1\n" {
			t.Errorf("for rpm, %s is not lower than %s", versions[i], newer)
		}
	}

	run(t, "make", "-s", "-C", clone, "dist", "DIST="+dir)
	run(t, "tar", "-xf", only(t, dir, "*.tar.gz"), "-C", dir)
	if got := version(only(t, dir, "iwx-*[0-9]")); got != versions[2] {
		t.Errorf("source without git has version %q, want %q", got, versions[2])
	}

	run(t, "git", "clone", "-q", "--depth", "1", "file://"+clone, shallow)
	plain := filepath.Join(clone, "plain") // The repository around it is not its own.
	run(t, "sh", "-ec", `mkdir "$0"; git archive HEAD | tar -xC "$0"`, plain)
	latest := strings.Trim(strings.Fields(run(t, "head", "-n", "1", plain+"/packaging/changelog"))[1], "()")
	for _, source := range []string{shallow, plain} {
		if got := version(source); got != latest+"+local" {
			t.Errorf("%s has version %q, want %s+local", source, got, latest)
		}
	}

	// make packages runs make install too.
	dist := filepath.Join(dir, "dist")
	run(t, "make", "-s", "-C", plain, "-o", "build", "packages", "BIN="+standIns(t), "DIST="+dist)
	deb := run(t, "dpkg-deb", "-f", only(t, dist, "*.deb"), "Version")
	rpm := run(t, "rpm", "-qp", "--qf", "%{VERSION}\n", only(t, dist, "*.rpm"))
	if deb != latest+"+local\n" || rpm != deb {
		t.Errorf("the packages of a plain archive have the versions %q and %q", deb, rpm)
	}
	run(t, "dpkg", "--compare-versions", latest, "lt", latest+"+local")
	run(t, "dpkg", "--compare-versions", latest+"+local", "lt", versions[2])
}

// commit adds a commit to a clone.
func commit(t *testing.T, clone string) {
	t.Helper()
	run(t, "git", "-C", clone, "-c", "user.name=test", "-c", "user.email=test@example.org", "commit", "-q", "--allow-empty", "-m", "another")
}
