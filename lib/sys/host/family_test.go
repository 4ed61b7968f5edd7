package host

import (
	"path/filepath"
	"testing"
)

func TestFamily(t *testing.T) {
	for _, tt := range []struct {
		release, family string
		known, old      bool
	}{
		{"ID=debian\nVERSION_ID=12\n", "Debian", true, false},
		{"ID=ubuntu\nID_LIKE=debian\nVERSION_ID=24.04\n", "Debian", true, false},
		{"ID=almalinux\nID_LIKE=\"rhel centos fedora\"\nVERSION_ID=9.6\n", "Enterprise Linux", true, false},
		{"ID=rhel\nID_LIKE=\"fedora\"\nVERSION_ID=10.0\n", "Enterprise Linux", true, false},
		{"ID=rocky\nID_LIKE=\"rhel centos fedora\"\nVERSION_ID=8.10\n", "Enterprise Linux", true, true},
		{"ID=arch\n", "Debian", false, false},
	} {
		root := t.TempDir()
		write(t, At(root).OSRelease, tt.release)
		if f := FamilyOf(root); f.Name != tt.family {
			t.Errorf("%s: %s", tt.release, f.Name)
		}
		if o := parseOSRelease(tt.release); o.Known() != tt.known || o.Old() != tt.old {
			t.Errorf("%s: known %v, old %v", tt.release, o.Known(), o.Old())
		}
	}
}

// TestUnknownFamily: an unknown system is treated like the family with the same paths.
func TestUnknownFamily(t *testing.T) {
	root := t.TempDir()
	write(t, At(root).OSRelease, "ID=arch\n")
	write(t, filepath.Join(root, "etc/httpd/conf/httpd.conf"), "")
	if f := FamilyOf(root); f.Name != "Enterprise Linux" {
		t.Error(f.Name)
	}
}

// TestInstall: every program has a package in every family.
func TestInstall(t *testing.T) {
	for _, f := range Families() {
		for p := range debian().packages {
			if f.packages[p].Names == "" {
				t.Errorf("%s has no package of %s", f.Name, p)
			}
		}
	}
	if got := enterpriseLinux().InstallAndEnable(Apache); got != "dnf -y install httpd mod_ssl && systemctl enable --now httpd" {
		t.Error(got)
	}
	if got := debian().InstallAndEnable(Apache); got != "apt-get -y install apache2" {
		t.Error(got)
	}
}

// TestPHPPaths: the version is found in the paths that have one.
func TestPHPPaths(t *testing.T) {
	for _, f := range Families() {
		for _, p := range f.PHP {
			for _, version := range []string{"7.4", "8.3", "8.10"} {
				want := version
				if !p.Versioned() {
					want = ""
				}
				if got := p.Version("/root" + p.Of(version).Pools); got != want {
					t.Errorf("%s: %q, want %q", p.Of(version).Pools, got, want)
				}
			}
		}
	}
}
