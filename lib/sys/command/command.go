// Package command runs another program for its output.
package command

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
)

// Output runs a program and returns its trimmed standard output. The error has the command line and the
// program's standard error, and wraps the error of package exec.
func Output(ctx context.Context, program string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", program, strings.Join(args, " "), err, strings.TrimSpace(stderr.String()))
	}
	return strings.TrimSpace(string(out)), nil
}
