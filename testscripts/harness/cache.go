package harness

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"github.com/rogpeppe/go-internal/testscript"

	sited "iwx/lib/site/running"
	"iwx/lib/site/unit"
)

// cache runs iwx-cache.service in the background, with its log in ROOT/cache.log. To end and signal, it is ROOT/cache.
func cache(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: cache ROOT")
	}
	root := ts.MkAbs(args[0])
	log, err := os.OpenFile(filepath.Join(root, "cache.log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	ts.Check(err)
	defer log.Close()
	showLog(ts, log.Name())
	cmd := exec.Command(filepath.Join(ts.Getenv("TOOLS"), sited.Daemon), "--root", root, "--cache")
	cmd.Dir, cmd.Stdout, cmd.Stderr = root, log, log
	cmd.Env, cmd.SysProcAttr = []string{"PATH=" + ts.Getenv("PATH")}, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	ts.Check(cmd.Start())
	ended := make(chan struct{})
	go func() { cmd.Wait(); close(ended) }()
	running(ts)[filepath.Join(root, "cache")] = cmd
	ts.Defer(func() {
		cmd.Process.Kill()
		<-ended
	})
	until(ts, "the page cache runs below "+root, func() bool {
		if closed(ended) {
			ts.Fatalf("the page cache ended:\n%s", ts.ReadFile(log.Name()))
		}
		conn, err := net.Dial("unix", unit.On(root, nil).CacheControl())
		if err != nil {
			return false
		}
		defer conn.Close()
		_, _ = conn.Write([]byte("null\n")) // It answers once it has loaded the sites.
		_, err = conn.Read(make([]byte, 1))
		return err == nil
	})
}
