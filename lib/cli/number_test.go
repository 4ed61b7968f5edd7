package cli

import (
	"strings"
	"testing"
	"time"
)

type numbersTool struct {
	Rolling uint16         `min:"1" help:"Servers."`
	Lines   *int           `max:"50" help:"Lines."`
	Weight  map[string]int `mapsep:"," help:"Weights."`
	Free    int            `help:"Any."`
	Wait    time.Duration  `help:"Time."`
	Ends    *time.Duration `help:"Time, 0 for never."`
}

func (v *numbersTool) Run(c *Context) error {
	if v.Lines == nil {
		v.Lines = new(int)
	}
	return c.Printf("%d %d %d %v\n", v.Rolling, *v.Lines, v.Free, v.Weight)
}

// TestNumbers: a flag takes decimal numbers within its range.
func TestNumbers(t *testing.T) {
	for args, want := range map[string]string{
		"":                                "0 0 0 map[]\n",
		"--rolling 010 --lines=050":       "10 50 0 map[]\n",
		"--rolling 65535 --free 70000":    "65535 0 70000 map[]\n",
		"--weight a=050,b=7 --weight c=0": "0 0 0 map[a:50 b:7 c:0]\n",
		"--rolling 0":                     `numbers: --rolling: "0" is not a whole number from 1 to 65535`,
		"--rolling 65536":                 `numbers: --rolling: "65536" is not a whole number from 1 to 65535`,
		"--lines 51":                      `numbers: --lines: "51" is not a whole number from 0 to 50`,
		"--lines 0x10":                    `numbers: --lines: "0x10" is not a whole number from 0 to 50`,
		"--lines=-1":                      `numbers: --lines: "-1" is not a whole number from 0 to 50`,
		"--free 1_000":                    `numbers: --free: "1_000" is not a whole number, 0 or more`,
		"--ends 0":                        "0 0 0 map[]\n",
		"--wait 0":                        "0 0 0 map[]\n",
		"--free":                          `numbers: --free: missing value`,
		"--weight a=0x5":                  `numbers: --weight: "0x5" is not a whole number`,
		"–free 5":                         "numbers: –free starts with U+2013 '–' instead of a hyphen; was it copied from a web page?\nhint: retype it with - or --\n",
	} {
		var out strings.Builder
		tool := Tool{Name: "numbers", Summary: "a tool with numbers", Grammar: func() any { return &numbersTool{} }}
		Main(tool, strings.Fields(args), strings.NewReader(""), &out, &out)
		if !strings.HasPrefix(out.String(), want) {
			t.Errorf("%s: %s\nwant %s", args, out.String(), want)
		}
	}
}
