package unit

import (
	"os"
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/wait"
)

// Notice is something that recently went wrong for a site on this server.
type Notice struct {
	Kind   string
	Domain string
	Text   string
}

// The kinds of notices.
const (
	Overloaded = "overloaded" // visitors were refused
	Crowded    = "crowded"    // likewise, at a proxy or a web application
	Failing    = "failing"    // a service has exited or does not start
	Hung       = "hung"       // PHP's workers are stuck
	AtMemory   = "memory"     // the limits
	AtCPU      = "cpu"
	AtTasks    = "tasks"
	OfProgram  = "program." // begins the kinds about a site's own programs, so that one cannot hide another
	NotStarted = "start"    // the last start of the web application has failed

	// This one is about the whole server, and has no domain.
	Evicting = "evicting" // see IsEvicting
)

// NoticeLasts is how long a notice is reported after the last time that it applied.
const NoticeLasts = 10 * time.Minute

// Note records a notice, in place of the site's previous one of that kind.
func (u Units) Note(n Notice) error {
	if err := os.MkdirAll(u.NoticeDir(), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(u.NoticeDir(), n.Kind+"_"+n.Domain), []byte(n.Text), 0o600)
}

// ClearNotice removes the notices of a site whose kind matches a pattern.
func (u Units) ClearNotice(kind, domain string) {
	paths, _ := filepath.Glob(filepath.Join(u.NoticeDir(), kind+"_"+domain)) // A domain has no special characters.
	for _, path := range paths {
		_ = os.Remove(path) // otherwise it expires
	}
}

// Notices returns the current notices, by kind and domain.
func (u Units) Notices() (list []Notice) {
	entries, _ := os.ReadDir(u.NoticeDir()) // without it, there are none
	for _, e := range entries {
		kind, domain, _ := strings.Cut(e.Name(), "_")
		info, err := e.Info()
		if err != nil || strings.HasPrefix(kind, ".") || domain == "" || domain == SelfTest || wait.FileAge(info.ModTime()) > NoticeLasts {
			continue
		}
		if text, err := os.ReadFile(filepath.Join(u.NoticeDir(), e.Name())); err == nil {
			list = append(list, Notice{kind, domain, string(text) + ", most recently at " + info.ModTime().UTC().Format("15:04 UTC")})
		}
	}
	return list
}

// IsEvicting reports whether this server keeps stopping sites for lack of memory.
func (u Units) IsEvicting() bool { return u.Noted(Evicting, "", NoticeLasts) != "" }
