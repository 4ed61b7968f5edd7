package bind

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/lists"
)

// statement is a statement of named.conf(5). It is read to find the place for our lines;
// named-checkconf checks it.
type statement struct {
	words  []string
	block  []statement // in its braces
	inside int         // offset behind the opening brace; 0 without one
	file   string      // that has it; set by Server.expand
}

// is reports whether the statement begins with the word.
func (st statement) is(word string) bool { return len(st.words) > 0 && st.words[0] == word }

// zone returns the zone of a zone statement, in lower case; "" for other statements.
func (st statement) zone() string {
	if !st.is("zone") || len(st.words) < 2 {
		return ""
	}
	return strings.ToLower(strings.TrimSuffix(st.words[1], "."))
}

// parser reads statements, as far as the text has any.
type parser struct {
	text string
	at   int
}

// statements parses statements of named.conf up to the brace that closes the current block, or the end of
// the text. It does not report errors of syntax.
func (p *parser) statements() (list []statement) {
	var st statement
	for {
		switch word := p.next(); word {
		case "", "}":
			return list
		case ";":
			if len(st.words) > 0 || st.inside > 0 {
				list = append(list, st)
			}
			st = statement{}
		case "{":
			inside := p.at
			st.block = append(st.block, p.statements()...)
			st.inside = cmp.Or(st.inside, inside)
		default:
			st.words = append(st.words, strings.Trim(word, `"`))
		}
	}
}

// next returns the next token of named.conf: a word, a string with its quotes, a brace or a semicolon. It
// returns "" at the end.
func (p *parser) next() string {
	// Skip space and the three kinds of comments.
	for {
		rest := strings.TrimLeft(p.text[p.at:], " \t\r\n")
		p.at = len(p.text) - len(rest)
		end := "\n"
		if strings.HasPrefix(rest, "/*") {
			end = "*/"
		} else if !strings.HasPrefix(rest, "//") && !strings.HasPrefix(rest, "#") {
			break
		}
		_, after, _ := strings.Cut(rest, end)
		p.at = len(p.text) - len(after)
	}
	if p.at == len(p.text) {
		return ""
	}
	from := p.at
	switch rest := p.text[from:]; rest[0] {
	case '{', '}', ';':
		p.at++
	case '"':
		end := strings.IndexByte(rest[1:], '"')
		if end < 0 {
			end = len(rest) - 2
		}
		p.at += end + 2
	default:
		end := strings.IndexAny(rest, "{};\" \t\r\n")
		if end < 0 {
			end = len(rest)
		}
		p.at += end
	}
	return p.text[from:p.at]
}

// maxDepth limits how deep files include others: more is a circle.
const maxDepth = 16

// statements returns the administrator's statements: those of named.conf and of the files that it
// includes, without ours.
func (s *Server) statements() ([]statement, error) {
	return s.expand([]statement{{words: []string{"include", s.config}}}, "", 0)
}

// expand replaces the include statements in list, also those in blocks, with the statements of the included
// files, and records the file of each statement. list comes from file, which is included depth levels deep.
// Statements that include a file of iwx are kept instead.
func (s *Server) expand(list []statement, file string, depth int) (expanded []statement, err error) {
	for _, st := range list {
		name := s.included(st)
		if name == "" || s.owns(name) {
			st.file = file
			if st.block, err = s.expand(st.block, file, depth); err != nil {
				return nil, err
			}
			expanded = append(expanded, st)
			continue
		}
		if depth > maxDepth {
			continue
		}
		text, err := atomicfile.ReadText(name)
		if err != nil {
			return nil, err
		}
		more, err := s.expand((&parser{text: text}).statements(), name, depth+1)
		if err != nil {
			return nil, err
		}
		expanded = append(expanded, more...)
	}
	return expanded, nil
}

// included returns the path that an include statement names; "" for other statements.
func (s *Server) included(st statement) string {
	switch {
	case !st.is("include") || len(st.words) != 2:
		return ""
	case filepath.IsAbs(st.words[1]):
		return st.words[1]
	}
	return filepath.Join(s.dir, st.words[1])
}

// owns reports whether path is one of our configuration files.
func (s *Server) owns(path string) bool { return path == s.ours() || path == s.options() }

// zoneStatement returns the administrator's statement of a zone; nil without one.
func (s *Server) zoneStatement(zone string) (*statement, error) {
	list, err := s.statements()
	return lists.Find(list, func(st statement) bool { return st.zone() == strings.ToLower(zone) }), err
}

// definesLists reports whether the administrator has defined a list called NodesName.
func definesLists(list []statement) bool {
	return slices.ContainsFunc(list, func(st statement) bool {
		return len(st.words) > 1 && st.words[1] == NodesName && (st.is("acl") || st.is("primaries") || st.is("masters"))
	})
}

// usesLists reports whether a statement, at any depth, names a list called NodesName.
func usesLists(list []statement) bool {
	return slices.ContainsFunc(list, func(st statement) bool { return st.is(NodesName) || usesLists(st.block) })
}

// options are the administrator's options.
type options struct {
	file   string // that has them; "" if there are none
	inside int    // offset in it behind the opening brace
	names  map[string]bool
	port   uint16
	local  []string // listen-on and listen-on-v6 that name a loopback address, if no other address is named

	includedBy map[string]string // for each of our files that named reads, the file that includes it
}

// readOptions reads the options statement of the administrator's named.conf: where it is, which options it
// sets, the port, and whether named listens only at loopback.
func (s *Server) readOptions() (options, error) {
	o := options{names: map[string]bool{}, port: 53, includedBy: map[string]string{}}
	reachable := false // named listens at an address other than loopback
	list, err := s.statements()
	for _, st := range list {
		for _, line := range append([]statement{st}, st.block...) {
			if name := s.included(line); name != "" {
				o.includedBy[name] = line.file
			}
		}
		if !st.is("options") || st.inside == 0 {
			continue
		}
		o.file, o.inside = st.file, st.inside
		for _, option := range st.block {
			if len(option.words) > 0 {
				o.names[option.words[0]] = true
			}
			if option.is("listen-on") || option.is("listen-on-v6") {
				loopback := func(member statement) bool {
					return member.is("127.0.0.1") || member.is("::1") || member.is("localhost")
				}
				if slices.ContainsFunc(option.block, loopback) {
					o.local = append(o.local, option.words[0])
				}
				reachable = reachable || slices.ContainsFunc(option.block, func(member statement) bool { return !loopback(member) && !member.is("none") })
			}
			if option.is("port") && len(option.words) == 2 {
				if n, err := strconv.ParseUint(option.words[1], 10, 16); err == nil {
					o.port = uint16(n)
				}
			}
		}
	}
	if reachable {
		o.local = nil
	}
	return o, err
}

// includeLine returns the line that has named read one of our files.
func includeLine(file string) string {
	return fmt.Sprintf("include \"%s\"; // iwx(7)\n", file)
}

// withLine inserts line into text at offset, as a line of its own, unless text contains it already.
func withLine(text, line string, offset int) string {
	if strings.Contains("\n"+text, "\n"+line) {
		return text
	}
	before, after := text[:offset], text[offset:]
	if before != "" && !strings.HasSuffix(before, "\n") {
		before += "\n"
	}
	return before + line + strings.TrimPrefix(after, "\n")
}

// withoutIncludes removes the lines that only include one of the files.
func (s *Server) withoutIncludes(text string, files []string) string {
	var kept strings.Builder
	for line := range strings.Lines(text) {
		p := parser{text: line}
		if st := (statement{words: []string{p.next(), strings.Trim(p.next(), `"`)}}); !slices.Contains(files, s.included(st)) || p.next() != ";" || p.next() != "" {
			kept.WriteString(line)
		}
	}
	return kept.String()
}
