package vhost

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/process"
	"iwx/lib/sys/testenv"
)

// configure changes the configuration of a web server of installed so that it can run.
func configure(t *testing.T, s *Server) {
	config := s.belowRoot(s.config)
	text, err := os.ReadFile(config)
	if err != nil {
		t.Fatal(err)
	}
	write(t, s.belowRoot(s.pid), "")
	if err := os.Remove(s.belowRoot(s.pid)); err != nil {
		t.Fatal(err)
	}
	write(t, config, strings.NewReplacer(
		s.Root+"/run/pid", s.belowRoot(s.pid),
		"Listen 127.0.0.1:8", "Listen "+testenv.FreePort(t, "127.0.0.1").String()+"\nUser www-data\nGroup www-data\nMutex file:"+s.Root+"/run",
	).Replace(string(text)))
}

// start starts a web server of installed, and waits until it has a worker. It returns
// its main process.
func start(t *testing.T, s *Server) *exec.Cmd {
	t.Helper()
	configure(t, s)
	command := exec.Command("apache2", "-f", s.belowRoot(s.config), "-DFOREGROUND")
	if s.Syntax == "nginx" {
		command = exec.Command("nginx", "-c", s.belowRoot(s.config), "-g", "daemon off;")
	}
	command.Stderr = t.Output()
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { endServers(); _ = command.Wait() })
	testenv.Until(t, s.Name+" starts", func() bool {
		pid, err := s.mainProcess(t.Context())
		list, _ := process.Children(command.Process.Pid)
		return err == nil && pid == command.Process.Pid && len(list) > 0
	})
	return command
}

// endServers ends the web servers that this process or rollBack has started. As a subreaper, this
// process is the parent of everything that its children leave behind.
func endServers() {
	servers := func() []process.Process {
		list, _ := process.Children(os.Getpid())
		return slices.DeleteFunc(list, func(p process.Process) bool { return p.Name != "apache2" && p.Name != "nginx" })
	}
	for list := servers(); len(list) > 0; list = servers() {
		for _, p := range list {
			_ = syscall.Kill(p.PID, syscall.SIGKILL)
		}
		time.Sleep(time.Millisecond)
	}
}

func TestMain(m *testing.M) {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		panic(err)
	}
	os.Exit(m.Run())
}

// TestReload: when Reload returns, a running server has a new worker. It never loads a
// configuration that it does not accept, even if iwx did not write it. The files of a killed Put
// are undone.
func TestReload(t *testing.T) {
	for name, s := range installed(t) {
		t.Run(name, func(t *testing.T) {
			main := start(t, s)
			before, err := process.Children(main.Process.Pid)
			if err != nil {
				t.Fatal(err)
			}
			if err := s.Reload(t.Context()); err != nil {
				t.Fatal(err)
			}
			if is, err := process.Children(main.Process.Pid); err != nil || is[0].StartTicks <= before[0].StartTicks {
				t.Errorf("there is no new worker: %v, after %v, %v", is, before, err)
			}

			// Another program has broken a file.
			bad := filepath.Join(filepath.Dir(s.File("x")), "bad.conf")
			write(t, bad, "nonsense on stilts;\n")
			if err := s.Reload(t.Context()); err == nil || !strings.Contains(err.Error(), "nonsense") {
				t.Errorf("loaded a configuration that is not valid: %v", err)
			}
			if err := os.Remove(bad); err != nil {
				t.Fatal(err)
			}

			// A Put was killed after it wrote a file and before the test.
			change := []Change{{Domain: "killed.example", Text: "more nonsense;\n"}}
			if err := s.save(change); err != nil {
				t.Fatal(err)
			}
			if err := s.write(change); err != nil {
				t.Fatal(err)
			}
			if err := s.Reload(t.Context()); err != nil {
				t.Errorf("the old files were not put back: %v", err)
			}
			if _, err := os.Stat(s.File("killed.example")); err == nil {
				t.Errorf("%s is still there", s.File("killed.example"))
			}
			if pid, err := s.mainProcess(t.Context()); err != nil || pid != main.Process.Pid {
				t.Errorf("process %d, %v; want %d", pid, err, main.Process.Pid)
			}
		})
	}
}

// TestReloadThatFails: a reload fails if the server ends, or has no new worker. A server that had
// ended before is not started.
func TestReloadThatFails(t *testing.T) {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP) // so that no child ignores it, as below nohup
	for name, s := range installed(t) {
		t.Run(name, func(t *testing.T) {
			configure(t, s)
			t.Cleanup(endServers)
			killed := exec.Command("sleep", "1000") // ends at SIGUSR1, and at SIGHUP
			if err := killed.Start(); err != nil {
				t.Fatal(err)
			}
			ended := make(chan error, 1)
			go func() { ended <- killed.Wait() }()
			write(t, s.belowRoot(s.pid), fmt.Sprintln(killed.Process.Pid))
			if err := s.Reload(t.Context()); err == nil || !strings.Contains(err.Error(), name+" exited during the reload") {
				t.Errorf("%v", err)
			}
			<-ended
			endServers()
			if err := s.Reload(t.Context()); err != nil {
				t.Errorf("a server that had ended before: %v", err)
			}

			write(t, s.belowRoot(s.pid), "1\n")
			if err := s.Reload(t.Context()); err == nil || !strings.Contains(err.Error(), "instead of a process id") {
				t.Errorf("%v", err)
			}

			deaf := exec.Command("sh", "-c", `trap "" USR1 HUP; sleep 1000 & echo; wait`)
			out, err := deaf.StdoutPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := deaf.Start(); err != nil {
				t.Fatal(err)
			}
			defer func() {
				list, _ := process.Children(deaf.Process.Pid)
				_ = deaf.Process.Kill()
				for _, p := range list {
					if it, err := os.FindProcess(p.PID); err == nil {
						_ = it.Kill()
					}
				}
				_ = deaf.Wait()
			}()
			if _, err := out.Read(make([]byte, 1)); err != nil {
				t.Fatal(err)
			}
			write(t, s.belowRoot(s.pid), fmt.Sprintln(deaf.Process.Pid))
			s.workerWait = 100 * time.Millisecond
			if err := s.Reload(t.Context()); err == nil || !strings.Contains(err.Error(), "started no new workers within 100ms") {
				t.Errorf("%v", err)
			}
		})
	}
}

// TestGoBack: if a change passes the server's own test, but the reload fails, the virtual hosts are
// restored, and the server runs with the old ones. If somebody else has broken the configuration,
// the virtual hosts stay.
func TestGoBack(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	for name, s := range installed(t) {
		weak := filepath.Join(s.Root, "weak.pem")
		if err := os.WriteFile(weak, weakPair(t), 0o600); err != nil {
			t.Fatal(err)
		}
		bad := map[string]string{
			"port taken": "server { listen " + taken.Addr().String() + "; }\n",
		}
		if s.Syntax == "apache" {
			bad = map[string]string{
				"weak certificate": "<VirtualHost *:443>\nServerName a.example\nSSLEngine on\nSSLCertificateFile " + weak + "\n</VirtualHost>\n",
				"port taken":       "Listen " + taken.Addr().String() + "\n",
				"log not writable": "<VirtualHost *:80>\nServerName a.example\nErrorLog /tmp\n</VirtualHost>\n",
				"other log":        "<VirtualHost *:80>\nServerName a.example\nTransferLog /tmp\n</VirtualHost>\n",
			}
		}
		start(t, s)
		good := "# as it was\n"
		for what, text := range bad {
			t.Run(name+" "+what, func(t *testing.T) {
				if err := s.Put(t.Context(), []Change{{Domain: "a.example", Text: good}}); err != nil {
					t.Fatal(err)
				}
				if err := s.Reload(t.Context()); err != nil {
					t.Fatal(err)
				}
				err := s.Put(t.Context(), []Change{{Domain: "a.example", Text: text}, {Domain: "new.example", Text: good}})
				if err != nil {
					t.Fatalf("its own test finds that: %v", err)
				}
				s.workerWait = testenv.Limit(5 * time.Second) // nginx goes on, and reports nothing
				if err := s.Reload(t.Context()); err == nil || !strings.Contains(err.Error(), "the web server was restarted with the previous configuration for a.example, new.example") {
					t.Errorf("%v", err)
				}
				if is, err := os.ReadFile(s.File("a.example")); err != nil || string(is) != good {
					t.Errorf("%s, %v", is, err)
				}
				if _, err := os.Stat(s.File("new.example")); err == nil {
					t.Error("the new one is still there")
				}
				if pid, err := s.mainProcess(t.Context()); err != nil || pid == 0 {
					t.Errorf("it does not run: %v", err)
				}
			})
		}
	}
}

// weakPair returns a certificate with which apache2 ends, with its key.
func weakPair(t *testing.T) []byte {
	t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 1024)
	if err != nil {
		t.Fatal(err)
	}
	draft := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"a.example"}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, draft, draft, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return slices.Concat(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}))
}
