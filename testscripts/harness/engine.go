package harness

import (
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"

	"github.com/rogpeppe/go-internal/testscript"
)

// balanceWith starts balancing with the engine in $ENGINE: balance-with MANAGER NODE..., with the servers' roots.
//
//	own        iwx's HAProxy
//	endpoint   an HAProxy with the exported configuration, which checks the health endpoints
//	direct     the same, but it checks the services
func balanceWith(ts *testscript.TestScript, neg bool, roots []string) {
	engine := ts.Getenv("ENGINE")
	if neg || len(roots) == 0 || !slices.Contains([]string{"own", "endpoint", "direct"}, engine) {
		ts.Fatalf("usage: balance-with MANAGER NODE..., with $ENGINE set to own, endpoint or direct")
	}
	if engine == "own" {
		balance(ts, false, roots[:1])
		return
	}
	tool := filepath.Join(ts.Getenv("TOOLS"), "iwx-lb")
	ts.Check(ts.Exec(tool, "--root", roots[0], "external", "on"))
	balance(ts, false, roots[:1])
	export := []string{"--root", roots[0], "export", "--format", "haproxy"}
	if engine == "endpoint" {
		export = append(export, "--endpoint")
		for _, root := range roots {
			runUntilEnd(ts, filepath.Join(root, "endpoint.log"), tool, "--root", root, "endpoint")
		}
	}
	ts.Check(ts.Exec(tool, export...))
	config := ts.MkAbs("exported.cfg")
	text := "global\n\tstats socket " + ts.MkAbs(exportedSocket) + "\n" + ts.ReadFile("stdout")
	ts.Check(os.WriteFile(config, []byte(text), 0o644))
	runUntilEnd(ts, ts.MkAbs("exported.log"), "sh", "-c", `PATH=$PATH:/usr/sbin exec haproxy -db -f "$0"`, config)
}

// exportedSocket is the socket of the exported HAProxy.
const exportedSocket = "hx"

// inPool waits until the balancer of balanceWith counts a server as healthy: in-pool PORT SERVER.
func inPool(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: in-pool PORT SERVER")
	}
	port, server := args[0], args[1]
	if ts.Getenv("ENGINE") == "own" {
		status := fmt.Sprintf("iwx-lb status -H -o server,state %s | grep -Ex '%s\t(up|standby)'", port, server)
		waitFor(ts, false, []string{"sh", "-c", status})
		return
	}
	isUp := regexp.MustCompile(fmt.Sprintf(`(?m)^iwx_%s_\w+,%s,([^,]*,){15}UP,`, port, server))
	until(ts, server+" is up in the exported HAProxy", func() bool {
		conn, err := net.Dial("unix", ts.MkAbs(exportedSocket))
		if err != nil {
			return false
		}
		defer conn.Close()
		fmt.Fprintln(conn, "show stat")
		statistics, err := io.ReadAll(conn)
		return err == nil && isUp.Match(statistics)
	})
}

// runUntilEnd runs a program in the background until the script ends.
func runUntilEnd(ts *testscript.TestScript, logFile, program string, args ...string) {
	log, err := os.Create(logFile)
	ts.Check(err)
	defer log.Close()
	showLog(ts, logFile)
	cmd := exec.Command(program, args...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	cmd.Env = []string{"PATH=" + ts.Getenv("PATH"), "TZ=UTC", "GORACE=" + raceOptions}
	ts.Check(cmd.Start())
	ts.Defer(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
}
