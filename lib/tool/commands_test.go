package tool_test

import (
	"go/scanner"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"iwx/testscripts/conventions/manual"
	"iwx/testscripts/harness"
)

func parsers(t *testing.T) manual.Tools {
	tools := manual.Tools{}
	for name, tool := range harness.Tools() {
		var err error
		if tools[name], err = tool.Parser(); err != nil {
			t.Fatal(err)
		}
	}
	return tools
}

// TestPages compares the manual page of each tool with its grammar.
func TestPages(t *testing.T) {
	sections := []string{"NAME", "SYNOPSIS", "DESCRIPTION", "EXIT STATUS", "EXAMPLES", "FILES", "SEE ALSO"}
	for name, parser := range parsers(t) {
		for _, problem := range manual.CheckPage(parser, file(t, filepath.Join(pagesDir, name+".8")), sections...) {
			t.Errorf("%s.8: %s", name, problem)
		}
	}
}

// reporter returns a function that runs check on a text. The test fails if they found fewer than least commands in all.
func reporter(t *testing.T, least int, check func(string) (int, []string)) func(source, text string) {
	total := 0
	t.Cleanup(func() {
		if t.Logf("%d commands", total); total < least {
			t.Errorf("found only %d commands", total)
		}
	})
	return func(source, text string) {
		n, problems := check(text)
		total += n
		for _, problem := range problems {
			t.Errorf("%s: %s", source, problem)
		}
	}
}

func TestCommandsInTheManual(t *testing.T) {
	tools := parsers(t)
	mentions, example := reporter(t, 400, tools.CheckMentions), reporter(t, 200, tools.CheckExample)
	exempt := regexp.MustCompile(`(?s)\.Ss Replace former names.*?\n\.Ss |(?m:^ *\|[^\n]*  \|$|^\.(It )?(Xr|Nm) [^\n]*)`) // also the diagrams
	prompt := regexp.MustCompile(`(?m)^(?:\.Dl (?:\w*[#$] )?| *\w*[#$] )(.*)`)
	names, _ := filepath.Glob(pagesDir + "/*")
	names = append(names, "../../README.md", "../../CONTRIBUTING.md", "../../testscripts/README.md")
	for _, name := range append(names, "../../packaging/prometheus/iwx-rules.yml") {
		text := strings.NewReplacer("\\e\n", " ", "\\\n", " ", `\(dq`, `"`, `\(aq`, "'", `\-`, "-", `\&`, "").Replace(string(file(t, name)))
		mentions(name, exempt.ReplaceAllString(text, ""))
		for _, m := range prompt.FindAllStringSubmatch(text, -1) {
			example(name, m[1])
		}
	}
	for name, tool := range harness.Tools() {
		for _, text := range tool.Examples {
			example(name+" --help", text)
		}
	}
}

// Hints, messages and help texts are all string literals.
func TestCommandsInHints(t *testing.T) {
	mentions := reporter(t, 800, parsers(t).CheckMentions)
	err := filepath.WalkDir("..", func(name string, _ fs.DirEntry, err error) error {
		if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return err
		}
		var s scanner.Scanner
		source := file(t, name)
		s.Init(token.NewFileSet().AddFile(name, -1, len(source)), source, nil, 0)
		for _, kind, literal := s.Scan(); kind != token.EOF; _, kind, literal = s.Scan() {
			if kind == token.STRING && strings.Contains(literal, "iwx-") {
				text, _ := strconv.Unquote(literal)
				mentions(name, text)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestWrongCommandsInTextsAreFound(t *testing.T) {
	tools := parsers(t)
	for _, text := range []string{
		"run iwx-node lst", "iwx-backup " + "recover --all", "iwx-node list, then iwx-node show %s --jsno", "iwx-site top --lines 3",
	} {
		if _, problems := tools.CheckMentions(text); len(problems) != 1 {
			t.Errorf("%s: %q", text, problems)
		}
	}
	for _, line := range []string{"iwx-site clone example.org", "iwx-queue wait --timeout soon"} {
		if _, problems := tools.CheckExample(line); len(problems) != 1 {
			t.Errorf("%s: %q", line, problems)
		}
	}
}
