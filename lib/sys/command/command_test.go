package command

import (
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
