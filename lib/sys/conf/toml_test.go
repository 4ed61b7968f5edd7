package conf

import (
	"runtime"
	"strings"
	"testing"
)

func TestDeepTOMLIsRefusedCheaply(t *testing.T) {
	const deep, long = "nested more than 32 levels deep", "longer than 1024 bytes"
	dotted := strings.Repeat("a.", 50_000) + "a"
	tests := []struct{ name, text, want string }{
		{"dotted key", dotted + " = 1", deep},
		{"quoted parts", strings.Repeat(`"" . `, 50_000) + "a = 1", deep},
		{"header", "[" + dotted + "]", deep},
		{"header of a list", "[[" + dotted + "]]", deep},
		{"key in an inline table", "a = {b = 1,\n" + dotted + " = 1}", deep},
		{"inline tables", "a = " + strings.Repeat("{a = ", 20_000) + "1" + strings.Repeat("}", 20_000), deep},
		{"arrays", "a = " + strings.Repeat("[\n", 100_000), deep},
		{"header and key together", "[" + dotted[:39] + "]\n" + dotted[:39] + " = 1", deep},
		{"after awkward strings", `a = ["\\", '\', """x""""", '''#'''', ""] # "` + "\n" + dotted + " = 1", deep},
		{"long header", "[" + strings.Repeat("a", 100_000) + "]\nb = 1", long},
	}
	readers := map[string]func(data []byte) error{
		"ParseTOML": func(data []byte) error { _, err := ParseTOML(data); return err },
		"Parse":     func(data []byte) error { _, err := Parse("iwx.toml", data); return err },
		"Edit":      func(data []byte) error { _, err := Edit("iwx.toml", data); return err },
	}
	for _, test := range tests {
		for name, read := range readers {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			err := read([]byte(test.text))
			runtime.ReadMemStats(&after)
			if err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("%s, %s: got %.200v, want %s", test.name, name, err, test.want)
			}
			if used := after.TotalAlloc - before.TotalAlloc; used > 16<<20 {
				t.Errorf("%s, %s: allocated %d bytes", test.name, name, used)
			}
		}
	}
}

func TestOrdinaryTOMLIsNotTooDeep(t *testing.T) {
	noise := strings.Repeat("[{a.", 500)
	for _, text := range []string{
		`accounts = [{zones = [{sets = [{data = ["a"]}]}]}]`,
		`a = "\"` + noise + `"`,
		`a = '` + noise + `'`,
		"a = \"\"\"\n\"\"" + noise + "\n\"\"\"",
		"a = '''\n" + noise + "'''",
		"# " + noise,
		"a = [" + strings.Repeat("1.5, [2.5], {b.c = 3.5}, ", 2000) + "]",
		strings.Repeat("[[a.b]]\r\nc.d = [1]\r\n", 2000),
	} {
		if _, err := ParseTOML([]byte(text)); err != nil {
			t.Errorf("%.60q: %v", text, err)
		}
	}
}
