package lint

import (
	"slices"
	"strings"

	"iwx/lib/queue"
)

// SavesInput returns the first program in c that evidently reads standard input although c has none, provided that c
// also writes a file. That file would end up empty or incomplete. It returns "" if there is no such program.
func SavesInput(c *queue.Command) string {
	commands := simpleCommands(c)
	reader := slices.IndexFunc(commands, func(s simple) bool { return !s.input && !isHelp(s.args()) && readsData(&s) })
	if c.Stdin != nil || reader < 0 || !slices.ContainsFunc(commands, writesFile) {
		return ""
	}
	return commands[reader].program()
}

// readsData reports whether s takes its data from standard input, because it names that or is a filter without files.
func readsData(s *simple) bool {
	args := s.args()
	if slices.ContainsFunc(args, func(arg string) bool {
		return slices.Contains([]string{"/dev/stdin", "/dev/fd/0", "/proc/self/fd/0"}, strings.TrimPrefix(arg, "if="))
	}) {
		return true
	}
	// values are the options that take a value, and scripts is the number of operands that are not files.
	lacksFiles := func(values string, scripts int) bool {
		return slices.Contains(args, "-") || len(operands(args, values)) <= scripts
	}
	switch s.program() {
	case "tee", "sponge", "tr", "envsubst", "read":
		return true
	case "cat", "tac", "rev", "nl", "uniq", "dos2unix", "gzip", "gunzip", "zcat", "xz", "xzcat", "zstd", "bzip2":
		return lacksFiles("", 0)
	case "head", "tail", "base64":
		return lacksFiles("ncw", 0)
	case "sort":
		return lacksFiles("kto", 0)
	case "xargs":
		own := args[:len(args)-len(afterOptions(args, wrappers()["xargs"].values, nil))]
		return !hasShort(own, "a", "EILnPsd") && !hasLong(own, "--arg-file")
	case "perl", "ruby":
		return hasShort(args, "np", "eEiIM") && lacksFiles("eE", 0)
	case "openssl":
		return len(args) > 0 && slices.Contains([]string{"base64", "enc", "x509", "rsa", "pkey"}, args[0]) &&
			!slices.Contains(args, "-in") && !slices.Contains(args, "-new")
	case "cut":
		return lacksFiles("bcdf", 0)
	case "iconv":
		return lacksFiles("fto", 0)
	case "gpg":
		return hasLong(args, "--dearmor") && len(operands(args, "o", "--output")) == 0
	case "sed", "grep", "egrep", "awk", "jq":
		// grep -r, jq -n and an awk script that begins with BEGIN need no input.
		if strings.HasSuffix(s.program(), "grep") && (hasShort(args, "rR", "ef") || hasLong(args, "--recursive")) ||
			s.program() == "jq" && (hasShort(args, "n", "") || hasLong(args, "--null-input")) ||
			slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "BEGIN") }) {
			return false
		}
		values := map[string]string{"awk": "Fv", "grep": "ABCm", "egrep": "ABCm"}[s.program()]
		if hasShort(args, "ef", values+"i") || hasLong(args, "--expression") || hasLong(args, "--regexp") || hasLong(args, "--file") {
			return lacksFiles(values+"ef", 0)
		}
		return lacksFiles(values, 1)
	case "dd":
		return !slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "if=") || arg == "count=0" })
	case "tar":
		if len(args) > 0 && !strings.HasPrefix(args[0], "-") {
			args = append([]string{"-" + args[0]}, args[1:]...)
		}
		namesArchive := hasShort(args, "f", "C") || hasLong(args, "--file")
		return hasShort(args, "x", "fC") && (!namesArchive || slices.Contains(args, "-"))
	}
	return false
}

// writesFile reports whether s writes a file. A shell's redirection appears as tee.
func writesFile(s simple) bool {
	isFile := func(name string) bool { return !strings.HasPrefix(name, "/dev/") }
	switch s.program() {
	case "tee", "sponge":
		return slices.ContainsFunc(operands(s.args(), ""), isFile)
	case "dd":
		return slices.ContainsFunc(s.args(), func(arg string) bool { return strings.HasPrefix(arg, "of=") && isFile(arg[3:]) })
	case "openssl":
		return slices.Contains(s.args(), "-out")
	case "sort", "iconv", "gpg":
		return hasShort(s.args(), "o", "ft") || hasLong(s.args(), "--output")
	}
	return slices.Contains([]string{"cp", "install", "tar"}, s.program())
}
