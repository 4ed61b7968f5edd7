package harness

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/lib/sys/testenv"
	"iwx/testscripts/property/readings"
)

// onManager returns a function that runs a command line on the script's current manager. The script's log only gets
// commands that are slow or have no result, since all the JSON would hide a failure.
func onManager(ts *testscript.TestScript) readings.Runner {
	environment := environ(ts)
	return func(line string) (string, int) {
		cmd := exec.Command("sh", "-c", line)
		cmd.Dir = ts.MkAbs(".")
		cmd.Env = append(environment, "IWX_ROOT="+managerRoot(ts))
		began := time.Now()
		output, err := cmd.Output()
		if took := time.Since(began); took > 2*time.Second {
			ts.Logf("> %s took %v", line, took.Round(time.Second))
		}
		var exit *exec.ExitError
		if !errors.As(err, &exit) {
			ts.Check(err)
			return string(output), 0
		}
		if len(output) == 0 {
			ts.Logf("> %s\n%s", line, exit.Stderr)
		}
		return string(output), exit.ExitCode()
	}
}

// environ returns the script's environment, which testscript only gives to the programs that it runs itself.
func environ(ts *testscript.TestScript) []string {
	ts.Check(ts.Exec("sh", "-c", "env -0 >.environ"))
	return strings.Split(strings.TrimSuffix(ts.ReadFile(".environ"), "\x00"), "\x00")
}

// recordReadings is the command "record-readings FILE".
func recordReadings(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: record-readings FILE")
	}
	recorded, err := readings.Record(onManager(ts), Tools())
	ts.Check(err)
	text, err := json.MarshalIndent(recorded, "", "\t")
	ts.Check(err)
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), text, 0o600))
}

// sameReadings is the command "same-readings FILE".
func sameReadings(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: same-readings FILE")
	}
	var recorded []readings.Reading
	ts.Check(json.Unmarshal([]byte(ts.ReadFile(args[0])), &recorded))
	ts.Check(readings.Await(onManager(ts), recorded, testenv.Wait()))
}
