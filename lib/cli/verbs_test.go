package cli

import (
	"strings"
	"testing"
)

// TestOnlyTheNamedVerbIsBuilt: building the others would take a fifth of the start of a tool.
func TestOnlyTheNamedVerbIsBuilt(t *testing.T) {
	type Shared struct {
		Add  struct{} `cmd:""`
		List struct{} `cmd:""`
	}
	type grammar struct {
		Shared
		DNS struct {
			Add struct{} `cmd:""`
		} `cmd:"" name:"dns"`
	}
	tool := Tool{Name: "tool", Grammar: func() any { return &grammar{} }}
	for args, want := range map[string]string{
		"list": "list", "dns add": "dns(add)", "--version": "", "--help": "add list dns(add)", "--version list": "add list dns(add)",
	} {
		parser, err := tool.parser(&globals{}, tool.ignoreOtherVerbs(strings.Fields(args))...)
		if err != nil {
			t.Fatal(err)
		}
		var verbs []string
		for _, verb := range parser.Model.Children {
			name := verb.Name
			for _, below := range verb.Children {
				name += "(" + below.Name + ")"
			}
			verbs = append(verbs, name)
		}
		if got := strings.Join(verbs, " "); got != want {
			t.Errorf("%s: %q, want %q", args, got, want)
		}
	}
}
