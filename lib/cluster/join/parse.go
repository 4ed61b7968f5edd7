package join

import (
	"encoding/base32"
	"slices"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// prefix begins every token of this version.
const prefix = "iwx1-"

// maxInput limits the text around a token. A longer text is some other file.
const maxInput = 64 << 10

// alphabet is Crockford's base 32 in lower case: no letter looks like a digit, and a double click
// selects all of it. crockford.com/base32.html
var alphabet = base32.NewEncoding("0123456789abcdefghjkmnpqrstvwxyz").WithPadding(base32.NoPadding)

// start matches the beginning of a token of any version.
var start = input.Pattern(`iwx([0-9]{1,9})-`)

// ParseToken finds the token in a text that people copy, such as a quoted mail or the output of
// iwx-node add. It accepts line breaks in the token, comments that begin with #, upper case, o for 0, and
// i or l for 1. Its errors have a hint and the code Usage, and never contain the text, which may be secret.
func ParseToken(text string) (Token, error) {
	if len(text) > maxInput {
		return Token{}, notAToken()
	}
	// Remove comments, the marks of quoted mail, and all white space.
	var plain strings.Builder
	for line := range strings.Lines(string(input.Text([]byte(text)))) {
		line = strings.TrimLeft(line, "> \t")
		if !strings.HasPrefix(line, "#") {
			plain.WriteString(strings.ToLower(strings.Join(strings.Fields(line), "")))
		}
	}
	text = plain.String()
	if text == "" {
		return Token{}, refuse("the token is empty", "create one on the manager: iwx-node add NAME")
	}
	var tokens []Token
	err := notAToken()
	for _, found := range start().FindAllStringSubmatchIndex(text, -1) {
		token, valid := decode(text[found[1]:])
		switch {
		case text[found[0]:found[1]] != prefix:
			err = refuse("the token has version "+text[found[2]:found[3]]+", but this iwx only supports version 1", "install the manager's version of iwx here")
		case !valid:
			err = refuse("the token is mistyped or truncated", "copy the whole token again from the manager's terminal")
		case !slices.Contains(tokens, token):
			tokens = append(tokens, token)
		}
	}
	switch len(tokens) {
	case 0:
		return Token{}, err
	case 1:
		return tokens[0], nil
	}
	return Token{}, refuse("more than one token was given", "provide only the token for this server")
}

// decode decodes the token at the start of text, which follows the prefix, and ignores the rest. valid is
// false if the token is too short, or its checksum is wrong.
func decode(text string) (t Token, valid bool) {
	digits := strings.NewReplacer("o", "0", "i", "1", "l", "1").Replace(text)
	// The first byte is the length of the address, 4 or 16, and so gives the length of the token.
	first, err := alphabet.DecodeString(digits[:min(2, len(digits))])
	if err != nil || len(first) == 0 || first[0] != 4 && first[0] != 16 {
		return t, false
	}
	n := alphabet.EncodedLen(fixedSize + int(first[0]) + checkSize)
	if len(digits) < n {
		return t, false
	}
	raw, err := alphabet.DecodeString(digits[:n])
	if err != nil {
		return t, false
	}
	// The unused bits of the last digit must be zero, so that a token has only one text.
	t, valid = unmarshal(raw)
	return t, valid && alphabet.EncodeToString(raw) == digits[:n]
}

func refuse(what, hint string) error {
	return fault.Hint(fault.New(fault.Usage, "%s", what), "%s", hint)
}

func notAToken() error {
	return refuse("this is not a join token", "a token begins with "+prefix+"; create one on the manager: iwx-node add NAME")
}
