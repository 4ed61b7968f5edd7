package weblog

import (
	"context"
	"path/filepath"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/wait"
)

// LastError returns the last error that a site's PHP has logged since a time, or else the last one of its programs or of this
// server's web server. It waits a moment for one to be written, and then returns "".
func LastError(ctx context.Context, root string, s *site.Site, since time.Time) (text string) {
	const lines = 20
	request := Request{Domain: s.Domain, Lines: lines, Errors: true, From: since.Truncate(time.Second).UnixMilli()}
	php := request
	php.User = &UserLog{Path: filepath.Join("/", root, s.PHPDir("log"), "php.log"), UID: s.UID}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	took := wait.Stopwatch()
	_ = wait.Until(ctx, wait.Every(200*time.Millisecond), func() (bool, error) { // Without a line, the caller says so.
		if s.PHP != "" {
			text = lastMessage(ctx, root, php)
		}
		if text == "" {
			text = lastMessage(ctx, root, request)
		}
		return text != "" || took() > time.Second, nil
	})
	return text
}

// lastMessage returns the newest line that begins with a time, which requests and stack traces do not.
func lastMessage(ctx context.Context, root string, r Request) string {
	page, err := Read(ctx, root, r)
	if err != nil {
		return ""
	}
	var last Line
	for _, line := range page.Lines {
		if errorTime().MatchString(line.Text) && line.At >= last.At {
			last = line
		}
	}
	return last.Text
}
