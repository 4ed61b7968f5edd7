package snapshot

import (
	"encoding/json"
	"errors"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/sys/fault"
)

// Failures that callers tell apart, with errors.Is.
var (
	ErrFull          = errors.New("is full")
	errWrongPassword = errors.New("does not open")
	errDenied        = errors.New("does not allow changes")
	errLocked        = errors.New("is locked")
)

// failure is a run of restic that failed: the error for the administrator, with what restic reported.
type failure struct {
	error
	text string
	code int // exit code
}

func (f *failure) Unwrap() error { return f.error }

// failedWith reports whether err is that of a run of restic whose messages contain one of the parts.
func failedWith(err error, parts ...string) bool {
	f, ok := errors.AsType[*failure](err)
	return ok && containsAny(f.text, parts...)
}

func containsAny(text string, parts ...string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
}

// saysFull reports whether a message of restic means that there is no space. An SFTP server only says "Failure".
func saysFull(text string) bool {
	return containsAny(text, "no space left on device", "quota exceeded", "Insufficient Storage", "Entity Too Large") ||
		strings.Contains(text, "SSH_FX_FAILURE") && strings.Contains(text, "Save(")
}

func saysDenied(text string) bool {
	return containsAny(text, "Save(", "Remove(", "unable to create lock", "unable to remove") &&
		containsAny(text, "read-only file system", "permission denied", "403 Forbidden", "Access Denied")
}

// saysDamaged reports whether a message of restic means that stored data is corrupt, truncated or missing.
func saysDamaged(text string) bool {
	return containsAny(text, "ciphertext verification failed", "decrypting blob", "decompressing blob", "wrong data returned", "invalid data returned",
		"not found in repository", "no such file or directory", "does not exist", "EOF", "too short", "circuit breaker open")
}

// explain returns the error for a failed run, with the next command. It goes by restic's text, since restic has had
// exit codes for these errors only since version 0.17.
func (r *Repository) explain(cause error, text string) error {
	f := &failure{text: text}
	if exit, ok := errors.AsType[*exec.ExitError](cause); ok {
		f.code = exit.ExitCode()
	}
	if text == "" {
		text = cause.Error()
	}
	switch {
	case strings.Contains(text, "already locked"):
		_, who, _ := strings.Cut(text, "already locked")
		who, _, _ = strings.Cut(strings.TrimPrefix(who, " exclusively"), "\n")
		f.error = fault.Hint(fault.New(fault.Busy, "repository %s %w%s", r.Location, errLocked, who),
			"try again when that process has finished; if its server no longer exists, remove the lock: %s", r.ByHand("unlock --remove-all"))
	case strings.Contains(text, "wrong password") && r.caKey == "":
		f.error = fault.Hint(fault.New(fault.Failed, "the recovery key %w repository %s", errWrongPassword, r.Location),
			"check that the key and the repository belong to the same cluster\nif only an older iwx has written to the repository, restore from a backup file instead; see iwx-backup(7)")
	case strings.Contains(text, "wrong password"):
		f.error = fault.Hint(fault.New(fault.Failed, "this cluster's key %w repository %s", errWrongPassword, r.Location),
			"it belongs to someone else; set backup.repository in iwx.toml(5) to another location")
	case containsAny(text, "repository does not exist", "Is there a repository") && containsAny(text, "no such file", "not exist", "404"):
		f.error = fault.Hint(fault.New(fault.Failed, "there is no repository at %s", r.Location), "check the location, and that its disk is mounted")
	case saysFull(text):
		f.error = fault.Hint(fault.New(fault.Failed, "repository %s %w", r.Location, ErrFull),
			"free up or add space, or lower backup.keep_daily and backup.keep_weekly in iwx.toml(5); then run: iwx-backup create")
	case saysDenied(text):
		f.error = fault.Hint(fault.New(fault.Failed, "repository %s %w: %s", r.Location, errDenied, text[strings.LastIndex(text, "\n")+1:]),
			"check that it is writable; if it is append-only, set backup.append_only = true in iwx.toml(5)")
	default:
		text, _, _ = strings.Cut(text, "\nIs there a repository")
		f.error = fault.Hint(fault.New(fault.Failed, "repository %s: %s", r.Location, text), "check that it can be reached: %s", r.ByHand("snapshots"))
	}
	return f
}

// messages collects the last lines of restic's standard error, without stack traces and passwords.
type messages struct {
	take   func(line string) bool // see call.stderr
	giveUp func()                 // called when restic starts retrying in vain, which it would do for 15 minutes
	lines  []string
}

const (
	maxMessages = 8
	maxMessage  = 500 // characters
)

func (m *messages) read(line string) {
	if m.take == nil || !m.take(line) {
		m.add(line)
	}
}

func (m *messages) add(line string) {
	// With --json, versions since 0.17 write their last error as an object.
	var last struct {
		Type    string `json:"message_type"`
		Message string `json:"message"`
	}
	if json.Unmarshal([]byte(line), &last) == nil && last.Type == "exit_error" {
		for text := range strings.SplitSeq(last.Message, "\n") {
			m.add(text)
		}
		return
	}
	// A frame of a stack trace is a function, and then an indented file.
	if strings.HasPrefix(line, "\t") && regexp.MustCompile(`\.(go|s):\d+$`).MatchString(line) {
		m.lines = m.lines[:max(len(m.lines)-1, 0)]
		return
	}
	const retrying = " returned error, retrying after "
	if strings.Contains(line, retrying) {
		if saysFull(line) || saysDenied(line) {
			m.giveUp()
		}
		m.lines = slices.DeleteFunc(m.lines, func(earlier string) bool { return strings.Contains(earlier, retrying) })
	}
	line = strings.TrimPrefix(strings.TrimSpace(line), "Fatal: ")
	if line != "" && !containsAny(line, "context canceled", "signal interrupt received") {
		m.lines = append(m.lines[max(len(m.lines)-maxMessages, 0):], fault.Shorten(Redact(line), maxMessage))
	}
}

// String returns the messages, one on each line.
func (m *messages) String() string { return strings.Join(m.lines, "\n") }
