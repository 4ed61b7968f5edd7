package entries

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/queue"
	"iwx/lib/queue/lint"
	"iwx/lib/sys/atomicfile"
)

// ShareDirectory gives a command of iwx-queue run the current directory if it depends on that, so that it means the same
// on the nodes as here. Other commands run in / there: the directory in which the operator happens to be may not exist.
// It returns a finding if nodes lack the file that the command uses.
func (b *Batch) ShareDirectory(ctx context.Context, command *queue.Command) ([]lint.Finding, error) {
	dir, err := os.Getwd()
	name := relativeName(command.Argv)
	if err != nil || dir == "/" || name == "" {
		return nil, nil
	}
	command.Dir = dir
	b.Server.Notef("the command uses %s, so the nodes will run it in %s too", queue.Quote(name), queue.Quote(dir))
	path := filepath.Join(dir, name)
	if !atomicfile.Exists(path) { // the command creates it
		path = dir
	}
	nodes, err := b.lacking(ctx, "-d", dir, "-a", "-e", path)
	if err != nil || nodes == "" {
		return nil, err
	}
	finding := b.missingOn(path, nodes)
	finding.Remedy = "if the command does not need it, add --cwd /\n" + finding.Remedy
	return []lint.Finding{finding}, nil
}

// relativeName returns a file in the current directory that the command line names or implies, or "". It also looks
// into the arguments, since they may be shell scripts.
func relativeName(argv []string) string {
	split := func(s, separators string) []string {
		return strings.FieldsFunc(s, func(r rune) bool { return strings.ContainsRune(separators, r) })
	}
	implied := map[string]string{"make": "Makefile", "git": ".git", "composer": "composer.json", "npm": "package.json"}
	// The arguments of these programs are not files, although apache2 is also a directory in /etc.
	noFiles := []string{"echo", "printf", "systemctl", "service", "apt", "apt-get", "dnf", "a2enmod", "a2dismod", "a2enconf", "a2ensite", "a2dissite"}
	var words []string
	for _, command := range split(strings.Join(argv, " "), "\n;|&<>()`") {
		mayBeFile := true
		for _, word := range split(command, " \t'\"=") {
			mayBeFile = mayBeFile && !slices.Contains(noFiles, word)
			if file, has := implied[word]; has && mayBeFile {
				words = append(words, file)
			} else if mayBeFile && word != argv[0] || strings.Contains(word, "/") {
				words = append(words, word)
			}
		}
	}
	for _, arg := range argv[1:] {
		if strings.Contains(arg, " ") {
			words = append(words, arg)
		}
	}
	for _, word := range slices.DeleteFunc(words, filepath.IsAbs) {
		if _, err := os.Lstat(word); err == nil || strings.HasPrefix(word, "./") || strings.HasPrefix(word, "../") {
			return word
		}
		if found, _ := filepath.Glob(word); found != nil {
			return found[0]
		}
	}
	return ""
}
