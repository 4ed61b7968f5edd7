package replay

import (
	"slices"
	"strings"
	"unicode/utf8"

	"iwx/lib/cluster"
	"iwx/lib/queue/attempt"
	"iwx/lib/sys/input"
)

// causeBytes limits the length of a cause, which is one line, as printed.
const causeBytes = 300

// Cause returns why an attempt failed, in one line for a terminal: why it could not run, else the
// line of its output with the error, else how it ended. A command that was killed may have had no
// time for an error, so how it ended comes first.
func Cause(a *cluster.Attempt) string {
	if a.Outcome == cluster.OutcomeUnknown {
		return "interrupted, outcome unknown"
	}
	if a.Outcome == cluster.OutcomeStopped {
		return short(a.Error)
	}
	line := a.Error
	if line == "" {
		line = errorLine(outputLines(a.Stderr), outputLines(a.Stdout))
	}
	line = short(line)
	how := DescribeExit(a)
	if a.Signal == "KILL" && a.Outcome == cluster.OutcomeFailed {
		how += ", possibly out of memory" // by the kernel, which leaves no message in the output
	}
	switch {
	case line == "":
		return how
	case a.Outcome == cluster.OutcomeTimeout, a.Signal != "":
		return how + ": " + line
	default:
		return line
	}
}

var (
	// errorWord matches the lines that have a word for a failure.
	errorWord = input.Pattern(`(?i)^e: |\b(error|fatal|panic|emerg|alert|critical|exception|erreur|nicht|fail(ed|s|ure)?|cannot|can't|couldn't|could not|unable` +
		`|denied|refused|rejected|not found|no such|does not exist|already exists|invalid|unknown|unrecognized|unexpected|no space|abort(ed|ing)?|taken|killed)\b`)

	// noReason matches those that do not say why: warnings, hints and traces, and lines that only say that
	// there was an error.
	noReason = input.Pattern(`(?i)^(w|n|i): |^\+|^(hint|try|see|use|usage|for more|debconf|executing|synchroni[sz]ing|created|goroutine)\b|\bwarn(ing)?\b|\b(no|0|without) errors?\b` +
		`|error log|error handling|errors were|returned (an )?error|\*\*\* \[|: note:|^rsync error|test failed|fatal errors? found|parsing failed|is not recoverable`)

	// colour matches the sequences by which programs set colours and the title of a terminal; ECMA-48.
	colour = input.Pattern("\x1b(?:\\[[0-?]*[ -/]*[@-~]|\\][^\x07\x1b]*(?:\x07|\x1b\\\\)?|[()][0-9A-Za-z]|[=>78cDEHMNOZ])")
)

// errorLine returns the line that most probably says why a command failed: the first that has a word such as
// "error", since one error causes others, or else the last line that is no warning or hint. It prefers
// stderr, but some programs write errors to standard output.
func errorLine(stderr, stdout []string) string {
	for _, lines := range [][]string{stderr, stdout} {
		for i, line := range lines {
			if !errorWord().MatchString(line) || noReason().MatchString(line) {
				continue
			}
			if strings.HasSuffix(line, ":") && i+1 < len(lines) {
				line += " " + lines[i+1]
			}
			return line
		}
	}
	lines := stderr
	if lines == nil {
		lines = stdout
	}
	for _, line := range slices.Backward(lines) {
		if !noReason().MatchString(line) {
			return line
		}
	}
	if lines == nil {
		return ""
	}
	return lines[len(lines)-1]
}

// outputLines returns the lines of an output as they are printed, without blank ones. A carriage return ends
// a line, as in a progress bar. An indented line belongs to the one before it: it completes that if it ends
// with a colon, and is left out otherwise, as in a stack trace.
func outputLines(o attempt.Output) (lines []string) {
	text := string(o.Head)
	if o.LeftOut() > 0 {
		text += "\n" // Head ends within a line
	}
	text = colour().ReplaceAllString(text+string(o.Tail), "")
	for _, line := range strings.FieldsFunc(text, func(r rune) bool { return r == '\n' || r == '\r' || r == '\f' || r == '\v' }) {
		line = strings.TrimRight(line[:min(len(line), 2*causeBytes)], " \t\x00")
		last := len(lines) - 1
		switch {
		case line == "":
		case last < 0 || line[0] != ' ' && line[0] != '\t':
			lines = append(lines, printed(line))
		case strings.HasSuffix(lines[last], ":") && !strings.HasPrefix(lines[last], "Traceback"):
			lines[last] += " " + printed(line)
		}
	}
	return lines
}

// printed returns a line with its control characters escaped.
func printed(line string) string {
	return strings.TrimSpace(attempt.Output{Head: []byte(line), Size: int64(len(line))}.String())
}

// short joins the text into one line of at most causeBytes. It cuts between characters, and never within a
// backslash escape.
func short(line string) string {
	line = strings.Join(strings.FieldsFunc(line, func(r rune) bool { return r == '\n' || r == '\t' || r == '\r' }), " ")
	if len(line) <= causeBytes {
		return line
	}
	cut := causeBytes - len("…")
	for !utf8.RuneStart(line[cut]) {
		cut--
	}
	if escape := strings.LastIndexByte(line[:cut], '\\'); escape >= 0 && cut-escape < len(`\u0000`) {
		cut = escape
	}
	return line[:cut] + "…"
}
