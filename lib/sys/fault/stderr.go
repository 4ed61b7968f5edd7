package fault

import (
	"errors"
	"os/exec"
	"strings"
)

// WithStderr replaces the error of exec.Cmd.Output by the last line that the program printed.
func WithStderr(err error) error {
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok {
		return err
	}
	lines := strings.Split(strings.TrimSpace(string(exit.Stderr)), "\n")
	if text := strings.TrimSpace(lines[len(lines)-1]); text != "" {
		return errors.New(text)
	}
	return err
}
