package sandbox

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"syscall"

	"iwx/lib/sys/input"
)

const maxVariables = 64 << 10 // bytes of a file

var (
	// definition matches a variable at the start of a text, up to the end of its last line. Its groups are the name,
	// and the value in single quotes, in double quotes or without any.
	definition = input.Pattern(`\A[ \t]*(?:export[ \t]+)?([A-Za-z_]\w*)[ \t]*=` +
		`(?:[ \t]*'([^']*)'|[ \t]*"((?:[^"\\]|\\(?s:.))*)"|[ \t]*?|[ \t]*([^'"\s].*?))(?:[ \t]+#.*|[ \t]*)(?:\n|\z)`)
	blankLine = input.Pattern(`\A[ \t]*(?:#.*)?(?:\n|\z)`)
)

// Quote returns text as one word for any POSIX shell.
func Quote(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }

// Exports returns the shell commands that set the variables in a file; iwx-programs(7) describes its format. The caller
// must run as the file's customer. Errors never quote the file, since they end up in the status.
func Exports(name string) (string, error) {
	data, err := readVariables(name)
	if err != nil {
		return "", fmt.Errorf("variables file %s: %w", name, err)
	}
	text := input.Text(data)
	if input.HasStrayCR(text) {
		return "", fmt.Errorf("variables file %s: its lines end with CR instead of LF or CRLF", name)
	}
	variables, err := parseVariables(string(text))
	if err != nil {
		return "", fmt.Errorf("variables file %s: %w", name, err)
	}
	var script strings.Builder
	for _, variable := range variables {
		script.WriteString("export " + Quote(variable) + "\n")
	}
	return script.String(), nil
}

func readVariables(name string) ([]byte, error) {
	file, err := os.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // A named pipe would block.
	if err != nil {
		if _, linkErr := os.Readlink(name); linkErr == nil {
			return nil, errors.New("it is a symlink to a file that is missing, or that the site's user cannot read")
		}
		if failed, is := errors.AsType[*fs.PathError](err); is {
			return nil, failed.Err
		}
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, errors.New("it is not a regular file")
	}
	data, err := io.ReadAll(io.LimitReader(file, maxVariables+1))
	if len(data) > maxVariables {
		return nil, fmt.Errorf("it is larger than %d KiB", maxVariables>>10)
	}
	return data, err
}

// parseVariables returns the variables in a text, each as NAME=VALUE.
func parseVariables(text string) ([]string, error) {
	unescape := strings.NewReplacer(`\n`, "\n", `\"`, `"`, `\\`, `\`, `\$`, "$")
	var variables []string
	for rest := text; rest != ""; {
		if blank := blankLine().FindString(rest); blank != "" {
			rest = rest[len(blank):]
			continue
		}
		found := definition().FindStringSubmatch(rest)
		if found == nil || strings.Contains(found[0], "\x00") {
			line := 1 + strings.Count(text[:len(text)-len(rest)], "\n")
			return nil, fmt.Errorf("line %d is not NAME=VALUE, or lacks a closing quote", line)
		}
		variables = append(variables, found[1]+"="+found[2]+unescape.Replace(found[3])+found[4])
		rest = rest[len(found[0]):]
	}
	return variables, nil
}
