package main

import (
	"bytes"
	"encoding/json"
	"os"
	"strings"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/testscripts/harness"
	"iwx/testscripts/property/readings"
)

// settleLimit is how long the readings may take to return to what they were, once the cluster is healthy again.
const settleLimit = 3 * time.Minute

// runnerOn returns a function that runs a command line on a server. It logs the messages of commands without a result.
func (s *session) runnerOn(ts *testscript.TestScript, server string) readings.Runner {
	return func(line string) (string, int) {
		var output, messages bytes.Buffer
		err := s.run(ts, nil, &output, &messages, append([]string{"on", server}, strings.Fields(line)...))
		code, ran := exitCode(err)
		if !ran {
			ts.Check(err)
		}
		if code != 0 && output.Len() == 0 {
			ts.Logf("> %s\n%s", line, &messages)
		}
		return output.String(), code
	}
}

func (s *session) recordReadings(ts *testscript.TestScript, neg bool, args []string) {
	never(ts, neg)
	usage(ts, len(args) >= 2, "record-readings SERVER FILE [VERB...]")
	recorded, err := readings.Record(s.runnerOn(ts, args[0]), harness.Tools(), args[2:]...)
	ts.Check(err)
	text, err := json.MarshalIndent(recorded, "", "\t")
	ts.Check(err)
	ts.Check(os.WriteFile(ts.MkAbs(args[1]), text, 0o600))
}

// compareReadings writes the differences to the script's standard output, so that the script can also compare other things
// before it fails.
func (s *session) compareReadings(ts *testscript.TestScript, neg bool, args []string) {
	never(ts, neg)
	usage(ts, len(args) == 2, "compare-readings SERVER FILE")
	var recorded []readings.Reading
	ts.Check(json.Unmarshal([]byte(ts.ReadFile(args[1])), &recorded))
	var differences string
	if err := readings.Await(s.runnerOn(ts, args[0]), recorded, settleLimit); err != nil {
		differences = err.Error() + "\n"
	}
	ts.Stdout().Write([]byte(differences))
}
