package command

import (
	"context"
	"errors"
	"os/exec"
	"testing"
)

func TestOutput(t *testing.T) {
	if out, err := Output(t.Context(), "sh", "-c", "echo result; echo warning >&2"); out != "result" || err != nil {
		t.Errorf("%q, %v", out, err)
	}
	const script = "echo part; echo why >&2; exit 68"
	out, err := Output(t.Context(), "sh", "-c", script)
	if exit := (*exec.ExitError)(nil); out != "" || !errors.As(err, &exit) || err.Error() != "sh -c "+script+": exit status 68: why" {
		t.Errorf("%q, %v", out, err)
	}
}

func TestRun(t *testing.T) {
	out, err := Run(t.Context(), "sh", "-c", "echo $LC_ALL $HOME; cat")
	if err != nil || string(out) != "C\n" {
		t.Errorf("%q, %v", out, err)
	}
	if _, err := Run(t.Context(), "no-such-program"); !errors.Is(err, exec.ErrNotFound) {
		t.Errorf("%v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Run(ctx, "sleep", "60"); err == nil {
		t.Error("a command of an ended context ran")
	}
}
