package cli

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// QuoteError is a quote or a backslash that nothing follows.
type QuoteError struct {
	Quote  byte // ', " or \
	Column int  // where it stands, in bytes from 1
}

// Error names the quote and its place.
func (e *QuoteError) Error() string {
	if e.Quote == '\\' {
		return fmt.Sprintf("trailing backslash at column %d", e.Column)
	}
	return fmt.Sprintf("unclosed %c at column %d", e.Quote, e.Column)
}

// ShellError reports syntax that only a shell understands: an operator, a
// substitution, or in a command an expansion. Callers hint at sh -c.
type ShellError struct {
	Token    string // such as |, ;, $(, $HOME or *
	Column   int    // its place, in bytes from 1
	Quotable bool   // it may be meant literally, and then needs quotes
}

// Error names the operator and its place.
func (e *ShellError) Error() string {
	return fmt.Sprintf("%s at column %d needs a shell", e.Token, e.Column)
}

// Words splits a line into words, with the quotes, backslashes and comments of
// sh (POSIX XCU 2.2 and 2.3). It expands nothing: $HOME and * stay as written.
// Bytes that are not UTF-8 are kept. An empty line or a comment has no words.
// The errors are *QuoteError and *ShellError.
func Words(line string) ([]string, error) {
	s := splitter{line: line}
	return s.split()
}

// CommandWords splits a command line as Words does, but returns a *ShellError for globs, variables and
// other expansions: no shell runs the command, so it would get them literally. A variable in double quotes
// is allowed only if the program is a shell, which expands it itself.
func CommandWords(line string) ([]string, error) {
	s := splitter{line: line, command: true}
	words, err := s.split()
	shells := []string{"sh", "bash", "dash", "ash", "ksh", "zsh"}
	if err == nil && s.expansion != nil && !slices.Contains(shells, path.Base(words[0])) {
		return nil, s.expansion
	}
	return words, err
}

// splitter is a place in a line that is being split.
type splitter struct {
	line      string
	command   bool // the line is for a shell: what a shell would expand is an error
	pos       int
	words     []string
	word      strings.Builder
	inWord    bool        // also for "", which is a word
	expansion *ShellError // the first one in double quotes
}

func (s *splitter) split() ([]string, error) {
	for s.pos < len(s.line) {
		if err := s.step(s.line[s.pos]); err != nil {
			return nil, err
		}
	}
	s.end()
	return s.words, nil
}

// step consumes the next element of the line, whose first byte is c: a blank, a comment, a quoted text, or
// one character. It fails for an unclosed quote, and for syntax that needs a shell.
func (s *splitter) step(c byte) error {
	switch {
	case c == ' ' || c == '\t' || c == '\n' || c == '\r':
		s.end()
		s.pos++
	case c == '#' && !s.inWord:
		s.pos = len(s.line)
	case c == '\'':
		text, _, closed := strings.Cut(s.line[s.pos+1:], "'")
		if !closed {
			return &QuoteError{'\'', s.pos + 1}
		}
		s.word.WriteString(text)
		s.inWord = true
		s.pos += len(text) + 2
	case c == '"':
		return s.doubleQuoted()
	case c == '\\':
		if s.pos+1 == len(s.line) {
			return &QuoteError{c, s.pos + 1}
		}
		s.add(s.line[s.pos+1])
		s.pos += 2
	default:
		if token := s.operator(c, "|&;<>()"); token != "" {
			return &ShellError{Token: token, Column: s.pos + 1}
		}
		if token := s.expansionAt(c); token != "" && s.command {
			return &ShellError{Token: token, Column: s.pos + 1, Quotable: token != "$'" && token != `$"`}
		}
		s.add(c)
		s.pos++
	}
	return nil
}

// operator returns the shell operator that begins with c, the current byte, or "". It always finds the
// command substitutions $( and `, which work in double quotes too. others lists further operator
// characters.
func (s *splitter) operator(c byte, others string) string {
	switch {
	case c == '$' && strings.HasPrefix(s.line[s.pos:], "$("):
		return "$("
	case c == '`', strings.IndexByte(others, c) >= 0:
		return string(c)
	}
	return ""
}

// expansionAt returns the token that begins with c, the current byte, if a shell would expand it in an
// unquoted word; otherwise "". It ignores text that every shell leaves alone: {} and [ as words, ~ within
// a word, and a $ without a name.
func (s *splitter) expansionAt(c byte) string {
	rest := s.line[s.pos:]
	switch c {
	case '*', '?':
		return string(c)
	case '[', ']':
		if isWord := !s.inWord && (len(rest) == 1 || strings.IndexByte(" \t\r\n", rest[1]) >= 0); !isWord {
			return string(c)
		}
	case '{':
		if !strings.HasPrefix(rest, "{}") {
			return "{"
		}
	case '}':
		if !s.inWord || !strings.HasSuffix(s.line[:s.pos], "{") {
			return "}"
		}
	case '~':
		if !s.inWord {
			return "~"
		}
	case '!':
		if !s.inWord && len(s.words) == 0 {
			return "!"
		}
	case '$':
		return parameter(rest, true)
	}
	return ""
}

// parameter returns the start of the shell expansion with which text begins: $NAME, ${, $1 and the like,
// and if unquoted also $' and $". text begins with $. The result is "" if that $ is literal.
func parameter(text string, unquoted bool) string {
	name := text[1:]
	end := strings.IndexFunc(name, func(r rune) bool {
		return r != '_' && (r < '0' || r > '9') && (r < 'A' || r > 'Z') && (r < 'a' || r > 'z')
	})
	switch {
	case end < 0 && name != "":
		return text
	case end > 0:
		return text[:end+1]
	case name != "" && (strings.IndexByte("{[@*#?$!-", name[0]) >= 0 || unquoted && strings.IndexByte("'\"", name[0]) >= 0):
		return text[:2]
	}
	return ""
}

// doubleQuoted adds the text in double quotes at the current position to the word. A backslash quotes only
// $ ` " \ and newline there. It fails for a command substitution or a missing closing quote. In a command,
// it records the first variable in s.expansion.
func (s *splitter) doubleQuoted() error {
	start := s.pos
	s.inWord = true
	for s.pos++; s.pos < len(s.line); s.pos++ {
		c := s.line[s.pos]
		if c == '"' {
			s.pos++
			return nil
		}
		if c == '\\' && s.pos+1 < len(s.line) && strings.IndexByte("$`\"\\\n", s.line[s.pos+1]) >= 0 {
			s.pos++
			c = s.line[s.pos]
		} else if token := s.operator(c, ""); token != "" {
			return &ShellError{Token: token, Column: s.pos + 1}
		} else if c == '$' && s.command && s.expansion == nil {
			if token := parameter(s.line[s.pos:], false); token != "" {
				s.expansion = &ShellError{Token: token, Column: s.pos + 1, Quotable: true}
			}
		}
		s.add(c)
	}
	return &QuoteError{'"', start + 1}
}

func (s *splitter) add(c byte) {
	s.word.WriteByte(c)
	s.inWord = true
}

func (s *splitter) end() {
	if s.inWord {
		s.words = append(s.words, s.word.String())
	}
	s.word.Reset()
	s.inWord = false
}
