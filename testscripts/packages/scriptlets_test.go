package packages_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"iwx/lib/sys/testenv"
)

// released is the last release whose RPM package has no policy module for SELinux.
const released = "a5f2250a"

// TestScriptlets has the real dnf install, upgrade and remove the RPM package on a copy of this system. The programs
// that the scriptlets run only record how they were called, and in one round all of them fail.
func TestScriptlets(t *testing.T) {
	if dir := os.Getenv(inside); dir != "" {
		scriptlets(t, dir)
		return
	}
	testenv.NeedRoot(t)
	testenv.Need(t, "make", "dnf", "rpmbuild", "rpmlint", "unshare")
	know(t)
	if !testenv.HasCommit(released) {
		t.Skip("this clone lacks the release; git fetch --unshallow gets it")
	}
	dir := t.TempDir()
	source, bin := filepath.Join(dir, "source"), standIns(t)
	run(t, "make", "-s", "-o", "build", "packages", "VERSION=0.1.9999", "BIN="+bin, "DIST="+filepath.Join(dir, "new"))
	run(t, "sh", "-euc", `mkdir "$0"; git archive "$1" | tar -x -C "$0"`, source, released)
	nfpm := strings.TrimSpace(run(t, "sed", "-n", "s/^NFPM *:= //p", "Makefile")) // Its own version would have to be built too.
	run(t, "make", "-s", "-C", source, "-o", "build", "packages", "NFPM="+nfpm, "VERSION=0.1.1", "BIN="+bin,
		"DIST="+filepath.Join(dir, "old"))
	apart(t, dir)
}

// What the scriptlets run, in order.
var (
	prepares = []string{
		"systemd-sysusers iwx.conf", "semodule -X 200 -i /usr/share/selinux/packages/iwx.cil", "systemd-tmpfiles --create iwx.conf iwx-php.conf",
		"selinuxenabled", "restorecon -Ri /var/lib/iwx /run/iwx-haproxy",
	}
	labels = []string{ // of the shares, which exist already
		"matchpathcon -V /srv/iwx", "restorecon -Ri /srv/iwx/home", "restorecon /srv/iwx",
		"matchpathcon -V /srv/iwx-mail", "restorecon -Ri /srv/iwx-mail/example.org", "restorecon /srv/iwx-mail",
	}
	reloads = []string{"systemctl daemon-reload", "sysctl -eqp /usr/lib/sysctl.d/60-iwx.conf"}
	asks    = []string{ // on a server without a cluster
		"systemctl --quiet is-enabled iwx-queued.service", "systemctl --quiet is-enabled iwx-lb.service",
		"systemctl --quiet is-enabled iwx-metrics.service", "systemctl --quiet is-enabled iwx-backup.timer",
		"systemctl try-restart iwx-health.service", "systemctl --quiet is-enabled iwx-sited.service",
	}
	restarts = []string{ // on the manager
		"systemctl --quiet is-enabled iwx-queued.service", "systemctl restart iwx-queued.service",
		"systemctl --quiet is-enabled iwx-lb.service", "systemctl restart iwx-lb.service",
		"systemctl --quiet is-enabled iwx-metrics.service", "systemctl restart iwx-metrics.service",
		"systemctl --quiet is-enabled iwx-backup.timer", "systemctl restart iwx-backup.timer",
		"systemctl try-restart iwx-health.service",
		"systemctl --quiet is-enabled iwx-sited.service", "systemctl reload-or-restart iwx-sited.service",
		"systemctl daemon-reload", // by the released package, which goes
	}
	removes = []string{
		"systemctl stop iwx-backup.timer iwx-metrics.service iwx-lb.service iwx-queued.service iwx-api.service iwx-haproxy.service iwx-relay.service iwx-health.service iwx-cache.service iwx-sited.service iwx-locks.service iwx-localhost.socket iwx-localhost.service iwx-localhost-tcp.socket iwx-localhost-tcp.service",
		"semodule -X 200 -r iwx", "systemctl daemon-reload",
	}
)

// scriptlets runs in the process that apart starts.
func scriptlets(t *testing.T, dir string) {
	s := copied{t, copySystem(t, filepath.Join(dir, "system"))}
	s.rpmlint(only(t, dir, "new/*.rpm"))
	run(t, "cp", only(t, dir, "new/*.rpm"), filepath.Join(s.root, "tmp/new.rpm"))
	run(t, "cp", only(t, dir, "old/*.rpm"), filepath.Join(s.root, "tmp/old.rpm"))
	policy := s.standIns()

	calls, _ := s.dnf("", "install", "/tmp/new.rpm", policy)
	s.check("the installation", calls, prepares, reloads, asks)

	s.write("opt/enabled", "", 0o644)
	s.write("srv/iwx/home/a.example", "", 0o644)
	s.write("srv/iwx-mail/example.org/ann", "", 0o644)
	run(t, "rm", "-f", filepath.Join(s.root, "etc/mtab"))
	for _, test := range []struct {
		fails, mounts string
		labels        []string
		hints         int
	}{
		{"", "", labels, 0},
		// Without the labels of the shares themselves, the next upgrade tries again.
		{".", "", slices.Concat(labels[:2], labels[3:5]), 8},
		// These shares are on another server, which may be down.
		{"", "192.0.2.1:/srv/iwx /srv/iwx nfs4 rw 0 0\nsystemd-1 /srv/iwx-mail autofs rw 0 0\n", nil, 0},
	} {
		s.dnf("", "remove", "iwx")
		s.dnf("", "install", "/tmp/old.rpm")
		s.write("etc/mtab", test.mounts, 0o644)
		const job = "etc/cron.d/iwx-a.example"
		s.write(job, "", 0o644)

		calls, out := s.dnf(test.fails, "upgrade", "/tmp/new.rpm")
		s.check("the upgrade", calls, prepares, test.labels, reloads, restarts)
		if hints := strings.Count(out, "\niwx: "); hints != test.hints {
			t.Errorf("%d hints, want %d:\n%s", hints, test.hints, out)
		}
		calls, _ = s.dnf(test.fails, "remove", "iwx")
		s.check("the removal", calls, removes)
		if _, err := os.Stat(filepath.Join(s.root, job)); err == nil {
			t.Error("the jobs of sites are left")
		}
	}
}

// copied is a copy of this system, by copySystem.
type copied struct {
	*testing.T
	root string
}

func (s copied) write(path, text string, mode os.FileMode) {
	s.Helper()
	path = filepath.Join(s.root, path)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), mode)); err != nil {
		s.Fatal(err)
	}
}

// standIn stands for the programs that the scriptlets run. It records its call in /opt/calls, and answers
// questions. All else fails if /opt/fails has an expression that matches the call. From version 4.20 on, rpm
// gives scriptlets a /tmp of their own.
const standIn = `#!/bin/sh
call="${0##*/}${*:+ $*}"
echo "$call" >>/opt/calls
case "$call" in
*is-enabled*) [ -e /opt/enabled ] ;;
matchpathcon*) false ;;
selinuxenabled) ;;
*) ! echo "$call" | grep -qEf /opt/fails ;;
esac
`

// standIns replaces the programs of systemd. It returns a package with those of SELinux, which dnf can install together
// with iwx, as when a server is set up.
func (s copied) standIns() (policy string) {
	s.Helper()
	for _, name := range []string{"systemctl", "systemd-sysusers", "systemd-tmpfiles", "sysctl"} {
		run(s.T, "rm", "-f", filepath.Join(s.root, "usr/sbin", name), filepath.Join(s.root, "usr/bin", name))
		s.write("usr/bin/"+name, standIn, 0o755)
	}
	s.write("run/systemd/system/none", "", 0o644) // systemd runs
	s.write("tmp/standin", standIn, 0o755)
	s.write("tmp/policy.spec", `Name: selinux-policy-targeted
Version: 1
Release: 1
License: none
Summary: none
BuildArch: noarch
AutoReqProv: no
%description
%install
for name in semodule semanage setsebool selinuxenabled matchpathcon restorecon; do
	install -D /tmp/standin %{buildroot}/usr/sbin/$name
done
%files
/usr/sbin/*
`, 0o644)
	run(s.T, "chroot", s.root, "rpmbuild", "--quiet", "-D", "_rpmdir /tmp", "-D", "_topdir /tmp", "-bb", "/tmp/policy.spec")
	return "/tmp/noarch/selinux-policy-targeted-1-1.noarch.rpm"
}

// dnf runs a transaction, which must succeed, and returns the calls of programs and its output. fails is an expression
// for the calls that fail, "" for none.
func (s copied) dnf(fails string, words ...string) (calls []string, output string) {
	s.Helper()
	s.write("opt/calls", "", 0o644)
	s.write("opt/fails", fails, 0o644) // grep takes an empty file for no expression
	output = run(s.T, "chroot", append([]string{s.root, "dnf"}, words...)...)
	data, err := os.ReadFile(filepath.Join(s.root, "opt/calls"))
	if err != nil {
		s.Fatal(err)
	}
	return strings.Split(strings.TrimSpace(string(data)), "\n"), output
}

// check compares the calls with those that are wanted.
func (s copied) check(what string, calls []string, want ...[]string) {
	s.Helper()
	if all := slices.Concat(want...); !slices.Equal(calls, all) {
		s.Errorf("%s ran\n%s\n\nand not\n%s", what, strings.Join(calls, "\n"), strings.Join(all, "\n"))
	}
}

// rpmlint checks the RPM package. It unpacks with cpio, which would write to the directories of the real system, since
// names in packages by nfpm begin with a slash.
func (s copied) rpmlint(rpm string) {
	s.Helper()
	run(s.T, "cp", rpm, "packaging/rpmlintrc", filepath.Join(s.root, "tmp"))
	run(s.T, "chroot", s.root, "sh", "-euc", `
		mv /usr/bin/cpio /usr/bin/cpio.real
		printf '#!/bin/sh\nexec cpio.real --no-absolute-filenames "$@"\n' >/usr/bin/cpio
		chmod 755 /usr/bin/cpio
		rpmlint --strict --ignore-unused-rpmlintrc --rpmlintrc /tmp/rpmlintrc "/tmp/$0"
		mv /usr/bin/cpio.real /usr/bin/cpio`, filepath.Base(rpm))
}

// standIns returns a directory with a stand-in for each program, since building the real ones takes long.
func standIns(t *testing.T) string {
	t.Helper()
	bin := t.TempDir()
	program, err := os.ReadFile("/bin/true")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names(t, "cmd") {
		if err := os.WriteFile(filepath.Join(bin, name), append(program, name...), 0o755); err != nil { // rpmlint finds equal files
			t.Fatal(err)
		}
	}
	return bin
}
