package vhost

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"iwx/lib/sys/wait"
)

// TestFreeWorkers: a named pipe does not block a worker of Apache, neither as .htaccess nor as a
// file that .htaccess refers to.
func TestFreeWorkers(t *testing.T) {
	template, err := FindTemplate(t.TempDir(), "default", "apache")
	if err != nil {
		t.Fatal(err)
	}
	for _, mounted := range []bool{false, true} {
		stop, stopped := make(chan struct{}), make(chan struct{})
		var pipes []string
		open, err := everything(t, "apache2", "").runTrial(t.Context(), template, mounted, func(tr *trial) (string, []attack) {
			s := *tr.server
			s.Root, s.pid = "", filepath.Join(tr.dir, "pid")
			go func() {
				defer close(stopped)
				err := wait.Until(t.Context(), wait.Every(10*time.Millisecond), func() (bool, error) {
					freed, err := s.FreeWorkers(func(string) bool { return true })
					pipes = append(pipes, freed...)
					select {
					case <-stop:
						return true, err
					default:
						return false, err
					}
				})
				if err != nil {
					t.Error(err)
				}
			}()
			page, passwords := map[string]string{"x.html": "own page"}, filepath.Join(tr.root, "passwords")
			if err := os.Symlink(passwords, filepath.Join(tr.dir, "link")); err != nil {
				t.Error(err)
			}
			return "", []attack{
				{open: "none", pipe: ".htaccess", files: page, get: "/x.html", shows: "403 Forbidden"},
				{open: "passwords", pipe: "passwords", files: page, get: "/x.html HTTP/1.1\r\nAuthorization: Basic YTpi\r\nX: ", shows: "500 Internal",
					htaccess: "AuthType Basic\nAuthName x\nAuthUserFile " + filepath.Join(tr.dir, "link") + "\nRequire valid-user"},
			}
		})
		close(stop)
		<-stopped
		if err != nil || len(open) != 2 || len(pipes) != 2 {
			t.Errorf("mounted %t: answers as expected: %q, freed: %q, %v", mounted, open, pipes, err)
		}
	}
}
