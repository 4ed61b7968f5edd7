package lint

import (
	"path"
	"slices"
	"strings"

	"iwx/lib/queue"
	"iwx/lib/sys/lists"
)

// Inputs returns the files without which c cannot begin: its program, the script of an interpreter, and the files that it
// copies or installs. Each is an absolute path, or the bare name of a program. Like Missing, it does not judge the later
// commands of a script, since the earlier ones may create their files.
func Inputs(c *queue.Command) []string {
	var files, written []string
	dir := "" // where the script has changed to
	add := func(name string) {
		if !path.IsAbs(name) {
			name = path.Join(dir, name)
		}
		if path.IsAbs(name) && !slices.Contains(written, name) {
			files = append(files, name)
		}
	}
	for _, s := range simpleCommands(c) {
		switch s.program() {
		case "set", "export", "umask", "echo", "printf":
			continue
		case "cd":
			dir = strings.Join(s.args(), " ")
			continue
		case "tee": // A redirection to a file appears as tee.
			written = append(written, s.args()...)
			continue
		}
		if strings.Contains(s.argv[0], "/") {
			add(s.argv[0])
		} else {
			files = append(files, s.argv[0])
		}
		_, wraps := s.wrapped()
		_, isScript := s.script()
		if wraps || isScript {
			continue
		}
		for _, name := range s.inputs() {
			add(name)
		}
		break
	}
	return files
}

// inputs returns the arguments that a well-known program reads as files.
func (s *simple) inputs() []string {
	if s.isShell() {
		rest, _ := s.shellOptions()
		return rest[:min(1, len(rest))]
	}
	switch s.program() {
	case ".", "source", "python3", "python", "perl", "php", "ruby", "node":
		return s.args()[:min(1, len(s.args()))]
	case "chmod":
		return s.args()
	case "crontab":
		return operands(s.args(), "u")
	case "cp", "install", "mv":
		if hasShort(s.args(), "dt", "gmoS") {
			return nil
		}
		files := operands(s.args(), "gmoS")
		return files[:max(0, len(files)-1)]
	case "dpkg", "apt", "apt-get", "rpm", "dnf", "yum":
		isPackage := func(arg string) bool { return strings.HasSuffix(arg, ".deb") || strings.HasSuffix(arg, ".rpm") }
		return lists.Filter(s.args(), isPackage)
	}
	return nil
}
