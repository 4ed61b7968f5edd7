// Package command runs another program for its output.
package command

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"time"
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

// Run runs a program in the C locale, with a fixed PATH and empty standard input, and returns its standard
// output. It kills the program when ctx ends.
func Run(ctx context.Context, name string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL=C"}
	cmd.WaitDelay = time.Second // a grandchild may hold the pipe
	return cmd.Output()
}
