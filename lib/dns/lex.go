package dns

import (
	"bytes"
	"strings"
	"unicode"
	"unicode/utf8"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// zoneLine is a line of a zone file, or several within parentheses (RFC 1035 §5.1).
type zoneLine struct {
	line     int    // where it begins
	indented bool   // it begins with a blank, and so has no owner name
	words    []word // at least one
}

// word is a word of a zoneLine. Its text has the escapes of the file.
type word struct {
	text   string
	quoted bool
	glued  bool // no blank stands before it: key="value" is two words
}

// checkEncoding fails if a word is not UTF-8. Comments may have any encoding.
func (e *zoneLine) checkEncoding() error {
	for _, w := range e.words {
		if !utf8.ValidString(w.text) {
			return fault.Hint(fault.Errorf("%.60q is not UTF-8", w.text), "convert the file, for example: iconv -f WINDOWS-1252 -t UTF-8")
		}
	}
	return nil
}

// rawText returns words as a zone file has them.
func rawText(words []word) string {
	var b strings.Builder
	for i, w := range words {
		if i > 0 && !w.glued {
			b.WriteByte(' ')
		}
		if w.quoted {
			b.WriteString(`"` + w.text + `"`)
		} else {
			b.WriteString(w.text)
		}
	}
	return b.String()
}

// lexer splits a zone file into zoneLines, as lib/isc/lex.c of BIND does. Beyond that, it reads the blanks and
// quotes of web pages and word processors, and a TXT record of tags without quotes, as they are meant.
type lexer struct {
	text []byte
	line int
}

// next returns the next zoneLine, nil at the end. After an error, it continues with the next line.
func (l *lexer) next() (*zoneLine, error) {
	for len(l.text) > 0 {
		e := &zoneLine{line: l.line, indented: l.text[0] == ' ' || l.text[0] == '\t' || blankSize(l.text) > 0}
		err := l.scanLine(e)
		if err != nil || len(e.words) > 0 {
			return e, err
		}
	}
	return nil, nil
}

// maxEntry limits a zoneLine, in bytes. A record in DNS has 64 KB, and as many as 4 bytes stand for one of
// them.
const maxEntry = 4 * 64 << 10

// scanLine reads the words of one line of a zone file into e, or of several lines within parentheses. It
// skips comments. It also accepts pasted text: Unicode spaces, typographic quotes, and an unquoted TXT
// record of tags, such as v=spf1 mx -all, which becomes one string.
func (l *lexer) scanLine(e *zoneLine) error {
	startSize := len(l.text)
	depth, openedLine := 0, 0 // of parentheses, and the line of the outermost
	afterBlank := true
	var tags *word // the text of a TXT record without quotes, "v=spf1 mx -all": one string
	for {
		if len(e.words) > 0 && startSize-len(l.text) > maxEntry || tags != nil && len(tags.text) > maxEntry/4 {
			return l.tooLong()
		}
		if len(l.text) == 0 {
			break
		}
		if n := blankSize(l.text); n > 0 {
			afterBlank = true
			l.skip(n)
			continue
		}
		if m := matchTypographicQuotes(l.text); m != nil {
			e.words = append(e.words, word{text: string(m[1]) + string(m[2]), quoted: true, glued: !afterBlank})
			afterBlank, tags = false, nil
			l.skip(len(m[0]))
			continue
		}
		c, glued := l.text[0], !afterBlank
		afterBlank = c != '"' && strings.IndexByte(" \t\r\n;()", c) >= 0
		switch c {
		case '\n', '\r': // \r ends a line by itself too
			l.skip(1)
			if c == '\r' && bytes.HasPrefix(l.text, []byte("\n")) {
				continue
			}
			if l.line++; depth == 0 {
				return nil
			}
		case ' ', '\t':
			l.skip(1)
		case ';':
			// Between the tags of DKIM or DMARC, a semicolon begins no comment.
			if tags != nil && anotherTag().Match(l.text) && !strings.HasPrefix(strings.ToLower(tags.text), "v=spf") {
				tags.text, afterBlank = tags.text+";", false
				l.skip(1)
				continue
			}
			l.skip(l.lineLength())
		case '(':
			if depth++; depth == 1 {
				openedLine = l.line
			}
			l.skip(1)
		case ')':
			if depth--; depth < 0 {
				l.skip(l.lineLength())
				return fault.Errorf("unmatched )")
			}
			l.skip(1)
		case '"':
			n := lengthBefore(l.text[1:], "\"\n")
			if n > maxEntry {
				return l.tooLong()
			}
			if n+1 >= len(l.text) || l.text[n+1] == '\n' {
				l.skip(l.lineLength())
				return fault.Errorf("unclosed quote at the end of the line")
			}
			e.words, tags = append(e.words, word{text: string(l.text[1 : n+1]), quoted: true, glued: glued}), nil
			l.line += bytes.Count(l.text[:n+1], []byte("\n")) // escaped
			l.skip(n + 2)
		default:
			n := lengthBefore(l.text, " \t\r\n;()\"")
			if n > maxEntry {
				return l.tooLong()
			}
			if i := bytes.IndexFunc(l.text[:n], isBlank); i > 0 {
				n = i
			}
			text, last := string(l.text[:n]), len(e.words)-1
			l.skip(n)
			switch {
			case tags != nil && glued:
				tags.text += text
			case tags != nil:
				tags.text += " " + text
			default:
				startsTags := last >= 0 && !e.words[last].quoted && strings.EqualFold(e.words[last].text, "TXT") && firstTag().MatchString(text)
				e.words = append(e.words, word{text: text, quoted: startsTags, glued: glued})
				if startsTags {
					tags = &e.words[last+1]
				}
			}
		}
	}
	if depth > 0 {
		e.line = openedLine
		return fault.Errorf("unclosed (")
	}
	return nil
}

// isBlank reports whether a character is a blank of a web page or document, or has no width.
func isBlank(r rune) bool {
	return r >= 0x80 && (unicode.Is(unicode.Z, r) || strings.ContainsRune("\u0085\u00ad\u200b\u200e\u200f\u2060\ufeff", r))
}

// blankSize returns the length of such a character at the beginning of the text, 0 if there is none.
func blankSize(text []byte) int {
	if text[0] < 0x80 {
		return 0
	}
	r, size := utf8.DecodeRune(text)
	if !isBlank(r) {
		return 0
	}
	return size
}

// matchTypographicQuotes matches text in the quotes of word processors at the beginning of the text, and
// tags in single quotes, which are the shell's.
func matchTypographicQuotes(text []byte) [][]byte {
	if text[0] < 0x80 && text[0] != '\'' {
		return nil
	}
	return oddQuotes().FindSubmatch(text[:min(len(text), maxEntry)])
}

var (
	oddQuotes  = input.Pattern(`^(?:[“”„‟″«»]([^“”„‟″«»"\n]*)[“”„‟″«»"]|['‘’‚‛]([A-Za-z]=[^'‘’‚‛"\n]*)['‘’‚‛])`)
	firstTag   = input.Pattern(`^[A-Za-z]=`)                                       // of SPF, DKIM, DMARC: RFC 7208, RFC 6376, RFC 7489
	anotherTag = input.Pattern(`(?m)\A;[ \t]*([A-Za-z]{1,5}[ \t]*=|[ \t\r)]*$|;)`) // and not a comment
)

func (l *lexer) skip(n int) { l.text = l.text[n:] }

func (l *lexer) tooLong() error {
	l.skip(l.lineLength())
	return fault.Errorf("the record is too long")
}

// lineLength returns the length of the rest of the line.
func (l *lexer) lineLength() int {
	if n := bytes.IndexByte(l.text, '\n'); n >= 0 {
		return n
	}
	return len(l.text)
}

// lengthBefore returns the number of bytes before the first unescaped character of the set end, or the
// length of text if there is none. It looks at no more than maxEntry+1 bytes. A newline can be escaped only
// within quotes, for which end begins with a quote.
func lengthBefore(text []byte, end string) int {
	text = text[:min(len(text), maxEntry+1)]
	for i := 0; i < len(text); i++ {
		switch {
		case text[i] == '\\' && i+1 < len(text) && (text[i+1] != '\n' || end[0] == '"'):
			i++
		case strings.IndexByte(end, text[i]) >= 0:
			return i
		}
	}
	return len(text)
}
