package packages

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

// shell runs a script in a directory, with arguments.
func shell(t *testing.T, dir, script string, args ...string) {
	t.Helper()
	cmd := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

func wantPending(t *testing.T, m Manager, names, keptBack string) {
	t.Helper()
	if err := m.Fetch(t.Context()); err != nil {
		t.Fatal(err)
	}
	pending, kept, err := m.Pending(t.Context())
	if err != nil || strings.Join(pending, " ") != names || strings.Join(kept, " ") != keptBack {
		t.Fatalf("pending %v, kept back %v, %v; want %q and %q", pending, kept, err, names, keptBack)
	}
}

func TestPhasedUpdatesAreKeptBack(t *testing.T) {
	m, _ := debian(t, map[string]string{"apt-get": `printf '%s\n' 'The following upgrades have been deferred due to phasing:' '  a b' '  c' \
		'The following packages have been kept back:' '  d' 'The following packages will be upgraded:' '  e' 'Inst e [1] (2)'`})
	wantPending(t, m, "e", "a b c d")
}

func TestFetchNamesAnExpiredKey(t *testing.T) {
	m, _ := debian(t, map[string]string{"apt-get": `echo 'W: GPG error: file:/repo ./ InRelease: EXPKEYSIG DC5EFC03EE1F6D71'
		echo "E: The repository 'file:/repo ./ InRelease' is not signed."; exit 100`})
	if err := m.Fetch(t.Context()); err == nil || !strings.Contains(err.Error(), "EXPKEYSIG DC5EFC03EE1F6D71; The repository") {
		t.Error(err)
	}
}

// TestUpgradeWithApt runs the real apt and dpkg, in a directory of their own.
func TestUpgradeWithApt(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "apt-get", "dpkg-deb")
	root := t.TempDir()
	t.Setenv("APT_CONFIG", filepath.Join(root, "apt.conf"))
	t.Setenv("DPKG_ROOT", root)
	t.Setenv("DPKG_FORCE", "confdef,confold") // as in the queue
	shell(t, root, `mkdir -p repo etc/apt/apt.conf.d etc/apt/preferences.d var/lib/dpkg/updates var/lib/apt/lists var/cache/apt/archives var/log/apt
		touch var/lib/dpkg/status
		echo "deb [trusted=yes] file:$1/repo ./" >etc/apt/sources.list
		cat >apt.conf <<-END
		Dir "$1"; Dir::State::status "$1/var/lib/dpkg/status"; APT::Sandbox::User root;
		DPkg::Options { "--root=$1"; "--log=$1/log"; "--force-script-chrootless"; "--force-unsafe-io"; "--refuse-confold"; };
		END`, root)
	publish := func(name, version, depends, postinst string) {
		shell(t, root, `rm -rf tree; mkdir -p tree/etc; mkdir -m 755 tree/DEBIAN
			echo $2 >tree/etc/$1.conf; echo /etc/$1.conf >tree/DEBIAN/conffiles
			printf '#!/bin/sh\n%s\n' "$4" | install /dev/stdin tree/DEBIAN/postinst
			printf '%s\n' "Package: $1" "Version: $2" "Depends: $3" 'Architecture: all' 'Maintainer: nobody' 'Description: test' >tree/DEBIAN/control
			dpkg-deb -Znone -b tree repo/$1.deb; cd repo
			for deb in *.deb; do
				dpkg-deb -f $deb; printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' $deb $(stat -c %s $deb) $(sha256sum <$deb | cut -c -64)
			done >Packages`, name, version, depends, postinst)
	}
	m := Manager{Family: host.Families()[0], Root: root}
	upgrade := func(keepConfig bool, names ...string) error { return m.Upgrade(t.Context(), keepConfig, names...) }
	for _, name := range []string{"iwx", "held", "kernel"} {
		publish(name, "1", "", "")
	}
	shell(t, root, `apt-get update; apt-get -y install iwx held kernel; echo held hold | dpkg --root="$1" --set-selections`, root)
	wantPending(t, m, "", "")

	// A new kernel is installed, a hold is respected, and iwx can go first.
	publish("iwx", "2", "", "")
	publish("held", "2", "", "")
	publish("kernel", "2", "kernel-2", "")
	publish("kernel-2", "2", "", "")
	wantPending(t, m, "iwx kernel kernel-2", "held")
	if err := upgrade(false, "iwx"); err != nil {
		t.Fatal(err)
	}
	wantPending(t, m, "kernel kernel-2", "held")
	if err := upgrade(false); err != nil {
		t.Fatal(err)
	}
	wantPending(t, m, "", "held")

	// A script fails, and succeeds once the cause is fixed.
	publish("kernel", "3", "", fmt.Sprintf("test -e %s/fixed || { echo cannot write the initrd; exit 1; }", root))
	wantPending(t, m, "kernel", "held")
	if err := upgrade(false); err == nil || !strings.Contains(err.Error(), "cannot write the initrd; processing package kernel (--configure); ") {
		t.Fatal(err)
	}
	shell(t, root, "touch fixed; echo edited >etc/iwx.conf")
	wantPending(t, m, "kernel", "held")
	if err := upgrade(false); err != nil {
		t.Fatal(err)
	}

	// dpkg asks a question.
	publish("iwx", "3", "", "")
	wantPending(t, m, "iwx", "held")
	if err := upgrade(false); !errors.Is(err, ErrQuestion) || !strings.Contains(err.Error(), "/etc/iwx.conf") {
		t.Fatal(err)
	}
	wantPending(t, m, "iwx", "held")
	if err := upgrade(true, "iwx"); err != nil {
		t.Fatal(err)
	}
	wantPending(t, m, "", "held")
	shell(t, root, "grep -x edited etc/iwx.conf")

	// apt only warns about a repository that refuses connections.
	shell(t, root, `echo 'deb [trusted=yes] http://127.0.0.1:1/ ./' >>etc/apt/sources.list
		echo 'Acquire::Retries 0; Acquire::http::Proxy "DIRECT";' >>apt.conf`)
	if err := m.Fetch(t.Context()); err == nil || !strings.Contains(err.Error(), "127.0.0.1:1") {
		t.Fatal(err)
	}
}

// TestUpgradeWithDnf runs the real dnf, in a directory of its own.
func TestUpgradeWithDnf(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "dnf", "rpmbuild", "createrepo_c")
	root := t.TempDir()
	dnf, _ := exec.LookPath("dnf")
	shell(t, root, `mkdir -p bin etc/yum.repos.d
		printf '#!/bin/sh\nexec %s --installroot=%s --releasever=9 "$@"\n' "$2" "$1" | install /dev/stdin bin/dnf
		printf '[test]\nname=test\nbaseurl=file://%s/repo\ngpgcheck=0\nskip_if_unavailable=1\n' "$1" >etc/yum.repos.d/test.repo`, root, dnf)
	t.Setenv("PATH", root+"/bin:"+os.Getenv("PATH"))
	const long = "python3.12-a-name-that-is-so-long-that-dnf-continues-on-the-next-line"
	publish := func(version string) {
		shell(t, root, `for name in iwx $2; do
				printf '%s\n' "Name: $name" "Version: $1" 'Release: 1' 'Summary: test' 'License: MIT' 'BuildArch: noarch' %description %files >spec
				rpmbuild -bb -D "_topdir $PWD/build" -D "_rpmdir $PWD/repo" -D "_dbpath $PWD/build/db" spec
			done; createrepo_c repo`, version, long)
	}
	m := Manager{Family: host.Families()[1], Root: root}
	publish("1")
	shell(t, root, "dnf -y install iwx $1", long)
	publish("2")
	wantPending(t, m, "iwx "+long, "")
	if err := m.Upgrade(t.Context(), false, "iwx"); err != nil {
		t.Fatal(err)
	}
	wantPending(t, m, long, "")
	if err := m.Upgrade(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	wantPending(t, m, "", "")
	shell(t, root, "rm -r repo")
	if err := m.Fetch(t.Context()); err == nil || !strings.Contains(err.Error(), "repo 'test'") {
		t.Fatal(err)
	}
}

func TestAutomatic(t *testing.T) {
	const (
		timers = "mkdir -p usr/bin etc/dnf etc/systemd/system/timers.target.wants; cd etc/systemd/system/timers.target.wants; "
		apt    = "touch apt-daily-upgrade.timer $1/usr/bin/unattended-upgrade; "
		on     = `APT::Periodic::Unattended-Upgrade "1";` + "\n"
	)
	for _, test := range []struct {
		family                    int
		files, config, held, want string
	}{
		{0, apt, on, "", "unattended-upgrades"},
		{0, apt, on + `Unattended-Upgrade::Package-Blacklist:: "linux-";`, "", "unattended-upgrades"},
		{0, apt, on + `Unattended-Upgrade::Package-Blacklist:: "mariadb-";`, "", ""},
		{0, apt, on, "mariadb-server", ""},
		{0, apt, `APT::Periodic::Unattended-Upgrade "0";`, "", ""},
		{0, apt + "ln -s /dev/null ../apt-daily-upgrade.timer", on, "", ""},
		{0, "touch apt-daily-upgrade.timer", on, "", ""},
		{1, "touch dnf-automatic-install.timer", "", "", "dnf-automatic"},
		{1, "touch dnf-automatic.timer", "apply_updates = yes", "", "dnf-automatic"},
		{1, "touch dnf-automatic.timer", "apply_updates = no", "", ""},
		{1, "touch dnf-automatic-install.timer", "excludepkgs = mariadb*", "", ""},
	} {
		root := t.TempDir()
		shell(t, root, timers+test.files, root)
		shell(t, root, `echo "$2" >etc/dnf/automatic.conf
			printf '#!/bin/sh\ncat %s/etc/dnf/automatic.conf\n' "$1" | install /dev/stdin usr/bin/apt-config
			printf '#!/bin/sh\necho %s\n' "$3" | install /dev/stdin usr/bin/apt-mark`, root, test.config, test.held)
		t.Setenv("PATH", root+"/usr/bin:"+os.Getenv("PATH"))
		if got := (Manager{Family: host.Families()[test.family], Root: root}).Automatic(t.Context(), "mariadb-server"); got != test.want {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}

func TestReplaced(t *testing.T) {
	root := t.TempDir()
	const library = "r-xp 00000000 08:01 12 /usr/lib/libssl.so.3 (deleted)"
	for i, p := range [][2]string{
		{"init.scope", library},
		{"system.slice/dbus.service", library},
		{"system.slice/system-postfix.slice/postfix@-.service", library},
		{"system.slice/iwx-haproxy.service", "r-xp 00000000 08:01 12 /usr/sbin/haproxy;65a1b2c3 (deleted)"},
		{"system.slice/current.service", "r-xp 00000000 08:01 12 /usr/lib/libssl.so.3"},
		{"system.slice/locale.service", "r--p 00000000 08:01 12 /usr/lib/locale/locale-archive (deleted)"},
		{"system.slice/jit.service", "r-xs 00000000 00:01 12 /dev/zero (deleted)"},
		{"system.slice/tomcat.service", "r-xp 00000000 08:01 12 /opt/tomcat/temp/jna1.tmp (deleted)"},
		{"system.slice/search.service", "r-xp 00000000 08:01 12 /usr/local/search/tmp/libnetty1.so (deleted)"},
		{"system.slice/iwx-replay-1-7.service", library},
		{"system.slice/iwx-reboot.service", library},
		{"system.slice/iwx-snapshot.service", library},
		{"system.slice/system-iwx.slice/iwx-sftp@3-1.service", library},
		{"system.slice/docker-1.scope/system.slice/nested.service", library},
		{"user.slice/user-0.slice/user@0.service/init.scope", library},
	} {
		shell(t, root, `mkdir -p proc/$1; echo "0::/$2" >proc/$1/cgroup; echo "7f00-7f01 $3" >proc/$1/maps`, fmt.Sprint(9000000+i), p[0], p[1])
	}
	shell(t, root, `install /dev/stdin systemctl <<-'END'
		#!/bin/sh
		echo ActiveState=active
		case $4 in
		iwx-replay-* | init.scope) echo Transient=yes ;;
		iwx-snapshot.*) echo ActiveState=activating ;;
		iwx-sftp@*) echo StandardInput=socket ;;
		esac
		END`)
	t.Setenv("PATH", root+":"+os.Getenv("PATH"))
	got, err := Manager{Root: root}.Replaced(t.Context())
	want := []Service{{"dbus.service", 9000001, true}, {"init.scope", 9000000, false}, {"iwx-haproxy.service", 9000003, false}, {"postfix@-.service", 9000002, false}}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("%v, %v", got, err)
	}
}
