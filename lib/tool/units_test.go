package tool_test

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"iwx/lib/cli"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/testenv"
	"iwx/lib/tool/apitool"
	"iwx/lib/tool/relaytool"
	"iwx/lib/tool/sitedtool"
	"iwx/testscripts/harness"
)

// TestUnitsWithWrongFlags: systemd does not restart a daemon whose unit has a wrong command line.
func TestUnitsWithWrongFlags(t *testing.T) {
	files, err := filepath.Glob("../../packaging/systemd/*.service")
	if err != nil || len(files) == 0 {
		t.Fatalf("units: %q, %v", files, err)
	}
	tested := 0
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		start := regexp.MustCompile(`(?m)^ExecStart=/usr/\S+/(iwx-\S+)(.*)$`).FindSubmatch(text)
		if start == nil || !strings.Contains(string(text), "\nRestart=always\n") {
			continue
		}
		tested++
		name, args := string(start[1]), strings.Fields(string(start[2]))
		tool := harness.Tools()[name]
		switch name {
		case "iwx-api":
			tool = apitool.Tool()
		case "iwx-relay":
			tool = relaytool.Tool()
		case "iwx-sited":
			tool = sitedtool.Tool()
		}
		codes := regexp.MustCompile(`(?m)^RestartPreventExitStatus=(.*)$`).FindSubmatch(text)
		if codes == nil || !slices.Contains(strings.Fields(string(codes[1])), "78") {
			t.Errorf("%s: exit code 78 does not prevent a restart", file)
		}
		for _, wrong := range [][]string{{"--no-such-flag"}, {"no-such-argument"}, {"--root"}, {"--version=3"}} {
			for _, line := range [][]string{append(slices.Clone(args), wrong...), append(slices.Clone(wrong), args...)} {
				var out bytes.Buffer
				code := cli.Main(tool, line, strings.NewReader(""), &out, &out)
				if code != int(fault.Config) {
					t.Errorf("%s %q: exit code %d: %s", name, line, code, out.String())
				}
			}
		}
	}
	if tested < 4 {
		t.Errorf("%d units have been tested", tested)
	}
}

// TestUnitsEnd: systemd 257 does not test the conditions of a unit when it restarts it. Without an ExecCondition, the
// daemon of a deleted node would be started for ever.
func TestUnitsEnd(t *testing.T) {
	files, err := filepath.Glob("../../packaging/systemd/*.service")
	if err != nil || len(files) == 0 {
		t.Fatalf("units: %q, %v", files, err)
	}
	for _, name := range files {
		text := string(file(t, name))
		var tests []string
		for _, condition := range regexp.MustCompile(`(?m)^ConditionPathExists=\|?(.*)$`).FindAllStringSubmatch(text, -1) {
			tests = append(tests, "-e "+condition[1])
		}
		want := "ExecCondition=test " + strings.Join(tests, " -o ")
		if tests != nil && strings.Contains(text, "\nRestart=") && !strings.Contains(text, "\n"+want+"\n") {
			t.Errorf("%s lacks %s", filepath.Base(name), want)
		}
	}
}

// TestUnitsExposure: systemd-analyze(1) gives at most 4.0 points to a unit that does not replay
// commands or mount. The unit explains each remaining finding.
func TestUnitsExposure(t *testing.T) {
	testenv.Need(t, "systemd-analyze")
	limits := map[string]float64{
		"iwx-queued.service":   8,  // replays commands and writes below /etc
		"iwx-alert@.service":   10, // runs sendmail and a command of the administrator
		"iwx-failover.service": 10, // mounts, and runs commands of the administrator
		"iwx-reboot.service":   10, // runs a switchover
		"iwx-sftp@.service":    10, // logs users in
		"iwx-api.service":      1,  // reads what strangers send
		"iwx-health.service":   2,
		"iwx-relay.service":    2,
		"iwx-sited.service":    10, // the sites' programs would inherit any restriction
	}
	files, err := filepath.Glob("../../packaging/systemd/*.service")
	if err != nil || len(files) == 0 {
		t.Fatalf("units: %q, %v", files, err)
	}
	for _, file := range files {
		limit, special := limits[filepath.Base(file)]
		if !special {
			limit = 4
		}
		out, err := exec.Command("systemd-analyze", "security", "--offline=true", "--no-pager", "--threshold="+strconv.Itoa(int(limit*10)), file).CombinedOutput()
		if err != nil {
			lines := strings.Split(strings.TrimSpace(string(out)), "\n")
			t.Errorf("%s: %v: %s", filepath.Base(file), err, lines[len(lines)-1])
		}
	}
}
