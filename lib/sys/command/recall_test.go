package command

import (
	"os"
	"path/filepath"
	"testing"

	"iwx/lib/sys/testenv"
)

func TestRecall(t *testing.T) {
	t.Parallel()
	input := filepath.Join(t.TempDir(), "main.cf")
	write := func(text string) {
		if err := os.WriteFile(input, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	ask := func() string { // The answer names the process, so it shows whether a new one has run.
		out, err := Recall(t.Context(), []string{input}, "sh", "-c", `echo "$(cat "$0")" $$`, input)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	write("a")
	testenv.Until(t, "the file is stable", func() bool { return stampInputs("sh", []string{input}) != "" })
	if first, second := ask(), ask(); first != second {
		t.Errorf("the program ran again although nothing had changed: %q, then %q", first, second)
	}
	for _, text := range []string{"b", "c"} {
		write(text)
		if got := ask(); got[:1] != text {
			t.Errorf("got %q after the file was changed to %q", got, text)
		}
	}
}
