package weblog

import (
	"maps"
	"os"
	"path/filepath"
	"testing"
)

// TestRefusals: only new refusals count, and a visitor cannot fake one with a URL.
func TestRefusals(t *testing.T) {
	const start = "[Tue Dec 29 11:14:30.464920 2026] [proxy:error] [pid 4457:tid 140135003543232] "
	const refused = start + "(70007)The timeout specified has expired: AH00941: http: failed to acquire connection for (iwx-site:80), server: a.example\n"
	const faked = start + "[client 192.0.2.1:4000] AH00898: Error reading from remote server returned by /AH00941: x, server: b.example\n"
	r := Refusals{Root: t.TempDir()}
	path, text := filepath.Join(r.Root, "var/log/apache2/error.log"), ""
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	for i, step := range []struct {
		lines string
		want  map[string]int
	}{{refused, nil}, {refused + faked + refused, map[string]int{"a.example": 2}}, {"", nil}} {
		text += step.lines
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		if got := r.Read(t.Context()); !maps.Equal(got, step.want) {
			t.Errorf("step %d: got %v, want %v", i, got, step.want)
		}
	}
}
