package conversions

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"regexp"
	"strings"
	"testing"

	"iwx/lib/local"
)

func TestListNamesFunctionsThatExist(t *testing.T) {
	for _, c := range all() {
		if (c.run == nil) == (c.where == "") {
			t.Errorf("%s: expected either run or where", c.what)
		}
		if c.where == "" {
			continue
		}
		file, function, _ := strings.Cut(c.where, " ")
		source, err := os.ReadFile("../../" + file)
		if err != nil || !regexp.MustCompile(`(?m)^func (\(.*?\) )?`+function+`\(`).Match(source) {
			t.Errorf("%s: %s has no function %s (%v)", c.what, file, function, err)
		}
	}
}

// A conversion that fails is tried again, and does not hold up the others.
func TestRounds(t *testing.T) {
	calls := map[string]int{}
	failing := func(what string, failures int) func(context.Context, *local.Server) (int, error) {
		return func(context.Context, *local.Server) (int, error) {
			calls[what]++
			if calls[what] <= failures {
				return 0, errors.New("no room")
			}
			return 1, nil
		}
	}
	list := []conversion{
		{what: "fails once", run: failing("fails once", 1)},
		{what: "works", run: failing("works", 0)},
		{what: "waits", run: failing("waits", 0), waits: true},
	}
	runner := &Runner{Log: slog.New(slog.DiscardHandler)}
	for round := range 3 {
		if err := runner.run(t.Context(), list); (err != nil) != (round == 0) {
			t.Errorf("round %d: %v", round, err)
		}
	}
	if want := map[string]int{"fails once": 2, "works": 1, "waits": 3}; !maps.Equal(calls, want) {
		t.Errorf("got the calls %v, want %v", calls, want)
	}
}
