package entries

import (
	"os"
	"testing"
)

func TestRelativeName(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, name := range []string{"apache2", "a b", "Makefile", "cat"} {
		if err := os.WriteFile(name, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct {
		want string
		argv []string
	}{
		{"apache2", []string{"cat", "apache2"}},
		{"a b", []string{"cat", "a b"}},
		{"apache2", []string{"dd", "if=apache2"}},
		{"apache2", []string{"sh", "-c", "echo x >>apa*"}},
		{"./new.deb", []string{"apt-get", "install", "./new.deb"}},
		{"Makefile", []string{"make", "install"}},
		{"", []string{"systemctl", "reload", "apache2"}},
		{"", []string{"apt-get", "install", "make"}},
		{"", []string{"cat", "/etc/os-release"}},
	} {
		if got := relativeName(tt.argv); got != tt.want {
			t.Errorf("%q: %q, want %q", tt.argv, got, tt.want)
		}
	}
}
