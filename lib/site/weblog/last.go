package weblog

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/input"
	"iwx/lib/sys/wait"
)

// LastError returns the last error that a site's PHP has logged since a time, or else the last one of its programs or of this
// server's web server. It waits a moment for one to be written, and then returns "". It skips the web server's lines about
// the URL paths in unrelated.
func LastError(ctx context.Context, root string, s *site.Site, since time.Time, unrelated []string) (text string) {
	const lines = 100
	request := Request{Domain: s.Domain, Lines: lines, Errors: true, From: since.Truncate(time.Second).UnixMilli()}
	request.withComparisons = true
	php := request
	php.User = &UserLog{Path: filepath.Join("/", root, s.PHPDir("log"), "php.log"), UID: s.UID}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	took := wait.Stopwatch()
	_ = wait.Until(ctx, wait.Every(200*time.Millisecond), func() (bool, error) { // Without a line, the caller says so.
		if s.PHP != "" {
			text = lastMessage(ctx, root, php, nil)
		}
		if text == "" {
			text = lastMessage(ctx, root, request, unrelated)
		}
		return text != "" || took() > time.Second, nil
	})
	return text
}

// routine matches the levels at which web servers and programs report their start and other normal events.
var routine = input.Pattern(`(?i)\[(\w*:)?(notice|info|debug)\]`)

// lastMessage returns the newest error that has none of the texts in skip. An error begins with a time, which requests and
// stack traces do not.
func lastMessage(ctx context.Context, root string, r Request, skip []string) string {
	page, err := Read(ctx, root, r)
	if err != nil {
		return ""
	}
	var last Line
	for _, line := range page.Lines {
		isSkipped := slices.ContainsFunc(skip, func(text string) bool { return strings.Contains(line.Text, text) })
		if isSkipped || routine().MatchString(line.Text) {
			continue
		}
		if errorTime().MatchString(line.Text) && line.At >= last.At {
			last = line
		}
	}
	return last.Text
}
