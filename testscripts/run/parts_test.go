package run_test

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/lib/sys/testenv"
)

// TestParts runs parts and ledger in a small repository.
func TestParts(t *testing.T) {
	testenv.Need(t, "git", "make")
	testscript.Run(t, testscript.Params{Dir: ".", Setup: func(env *testscript.Env) error {
		// Looking at both scripts makes Go's test cache notice when they change.
		for variable, name := range map[string]string{"PARTS": "parts", "LEDGER": "ledger"} {
			path, err := filepath.Abs(name)
			if err == nil {
				path, err = exec.LookPath(path)
			}
			if err != nil {
				return err
			}
			env.Setenv(variable, path)
		}
		return nil
	}})
}
