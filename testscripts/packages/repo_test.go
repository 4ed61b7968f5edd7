package packages_test

import (
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"iwx/lib/sys/testenv"
)

// inside has the directory with the packages in the process that apart starts.
const inside = "IWX_TEST_REPOSITORIES"

// repository makes a repository, for which make repo builds the same packages again, with the same
// bytes. The real apt and dnf install an earlier version and upgrade to these. Both run on a copy of
// this system, without a network.
func repository(t *testing.T, p pkg) {
	testenv.Need(t, "gpg", "apt-ftparchive", "createrepo_c", "rpmsign")
	dir := t.TempDir()
	t.Setenv("GNUPGHOME", t.TempDir())
	run(t, "gpg", "--batch", "--passphrase", "", "--quick-generate-key", "iwx packages <you@example.org>", "rsa2048", "sign", "never")
	t.Cleanup(func() { run(t, "gpgconf", "--kill", "all") })
	earlier := filepath.Join(dir, "earlier")
	bin := filepath.Join(earlier, "bin")
	for _, name := range names(t, "cmd") { // the programs do not matter, and building them takes long
		run(t, "install", "-D", "/bin/true", filepath.Join(bin, name))
	}
	run(t, "make", "-s", "-o", "build", "packages", "VERSION=0.1.0", "BIN="+bin, "DIST="+earlier)
	old, deb, rpm := filepath.Join(dir, "old"), only(t, earlier, "*.deb"), only(t, earlier, "*.rpm")
	run(t, "packaging/repo", old, "you@example.org", deb, rpm)

	// A repository stays as it is if the next one cannot be made, here of a damaged package.
	damaged := filepath.Join(dir, "damaged.deb")
	if err := os.WriteFile(damaged, []byte("no package"), 0o644); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command(filepath.Join(root, "packaging/repo"), old, "you@example.org", rpm, damaged).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "an earlier one is unchanged") || versionIn(t, old) != "0.1.0" {
		t.Errorf("repository of a damaged package: %v\n%s", err, out)
	}

	arch := strings.TrimSpace(run(t, "go", "env", "GOARCH"))
	run(t, "sh", "-c", `umask 077; TZ=Asia/Tokyo LC_ALL=C make -s repo KEY=you@example.org ARCHES="$1" DIST="$0"`, dir, arch)
	run(t, "cmp", p.deb, only(t, dir, arch+"/*.deb"))
	run(t, "cmp", p.rpm, only(t, dir, arch+"/*.rpm"))
	run(t, "sh", "-euc", `cd "$0"; sha256sum -c SHA256SUMS; gpg --verify SHA256SUMS.asc SHA256SUMS; test -z "$(find . ! -perm -o=r)"`, filepath.Join(dir, "repo"))

	testenv.NeedRoot(t)
	testenv.Need(t, "curl", "dnf", "ip", "rpmbuild", "unshare")
	apart(t, dir)
}

// apart runs the same test in a process with its own mounts, and without a network. There, inside is dir.
func apart(t *testing.T, dir string) {
	t.Helper()
	name, _, _ := strings.Cut(t.Name(), "/")
	cmd := exec.Command("unshare", "--net", "--pid", "--fork", "--mount-proc", os.Args[0], "-test.run=^"+name+"$", "-test.v")
	cmd.Env = append(os.Environ(), inside+"="+dir)
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS") {
		t.Errorf("%v\n%s", err, out)
	}
}

// install installs from the repositories old and repo in a directory, with the commands of iwx-install(7).
func install(t *testing.T, dir string) {
	system := copySystem(t, filepath.Join(dir, "system"))
	in := func(script string) (string, error) {
		cmd := exec.Command("chroot", system, "sh", "-euc", script)
		cmd.Env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND=noninteractive"}
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	run(t, "ip", "link", "set", "lo", "up")
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := filepath.Join(dir, "served")
	go func() { _ = http.Serve(listener, http.FileServer(http.Dir(served))) }() // ends with the process
	serve := func(name string) {
		run(t, "ln", "-sfn", name, served)
	}

	page, err := os.ReadFile(filepath.Join(root, "man/iwx-install.7"))
	if err != nil {
		t.Fatal(err)
	}
	commands := strings.ReplaceAll(string(page), "https://repo.example.org", "http://"+listener.Addr().String())
	for _, tool := range []struct {
		name, first, last, upgrade, version string
		signed                              []string // files of which apt or dnf must not accept another
	}{
		{
			"apt", "curl -fsSo /etc/apt/keyrings", "apt-get install iwx", "apt-get update; apt-get upgrade", "dpkg-query -Wf '${Version}' iwx",
			[]string{"deb/InRelease", "deb/Packages.gz", "deb/*.deb"},
		},
		{
			"dnf", "cat >/etc/yum.repos.d", "dnf install iwx", "dnf --refresh upgrade", "rpm -q --qf '%{VERSION}' iwx",
			[]string{"rpm/repodata/repomd.xml", "rpm/repodata/*-primary.xml.gz", "rpm/*.rpm"},
		},
	} {
		_, rest, _ := strings.Cut(commands, "\n"+tool.first)
		rest, _, found := strings.Cut(rest, tool.last+"\n")
		if !found {
			t.Fatalf("iwx-install.7 has no commands from %q to %q", tool.first, tool.last)
		}
		script := tool.first + rest + tool.last

		serve("old")
		for _, pattern := range tool.signed {
			path := only(t, served, pattern)
			restore := change(t, path)
			out, err := in(script)
			if _, installed := in(tool.version); err == nil || installed == nil {
				t.Errorf("%s accepts a changed %s: %v\n%s", tool.name, pattern, err, out)
			}
			restore()
		}
		for _, step := range []struct{ repository, script string }{{"old", script}, {"repo", tool.upgrade}} {
			serve(step.repository)
			out, err := in(step.script)
			got, _ := in(tool.version)
			if want := versionIn(t, served); err != nil || got != want {
				t.Errorf("%s: version %q, want %q; %v\n%s", tool.name, got, want, err, out)
			}
		}
	}
}

// versionIn returns the version of the packages in a repository.
func versionIn(t *testing.T, repository string) string {
	t.Helper()
	return strings.TrimSpace(run(t, "dpkg-deb", "-f", only(t, repository, "deb/*.deb"), "Version"))
}

// change changes a byte in the middle of a file, and returns a function that restores it. The time of
// the file stays: by that, apt asks for a newer one.
func change(t *testing.T, path string) (restore func()) {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	write := func() {
		data[len(data)/2] ^= 1
		err := os.WriteFile(path, data, 0o644)
		if err == nil {
			err = os.Chtimes(path, time.Time{}, info.ModTime())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	write()
	return write
}

// copySystem mounts a copy of this system, in which all changes are lost afterwards. It has no packages
// of RPM but an empty one called systemd, which iwx needs, and asks no questions.
func copySystem(t *testing.T, dir string) string {
	t.Helper()
	run(t, "sh", "-euc", `
		mkdir "$0"
		mount -t tmpfs none "$0"
		cd "$0"
		mkdir changes work root
		mount -t overlay -o lowerdir=/,upperdir=changes,workdir=work none root
		mount -t proc proc root/proc
		mount --rbind /dev root/dev
		mount -t tmpfs none root/run
		cd root
		rm -rf etc/apt/sources.list etc/apt/sources.list.d/* etc/yum.repos.d var/lib/rpm
		mkdir -p etc/yum.repos.d
		echo 'APT::Get::Assume-Yes yes; Acquire::Retries 0;' >etc/apt/apt.conf.d/99test
		printf '[main]\nassumeyes=1\n' >etc/dnf/dnf.conf
		printf '%s\n' 'Name: systemd' 'Version: 1' 'Release: 1' 'License: none' 'Summary: none' 'BuildArch: noarch' '%description' '%files' >tmp/systemd.spec
		chroot . rpmbuild --quiet -D '_rpmdir /tmp' -D '_topdir /tmp' -bb /tmp/systemd.spec
		chroot . rpm -i /tmp/noarch/systemd-1-1.noarch.rpm`, dir)
	return filepath.Join(dir, "root")
}
