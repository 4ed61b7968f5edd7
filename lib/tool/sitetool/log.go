package sitetool

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/logs"
	"iwx/lib/ops/sites"
	"iwx/lib/site/crontab"
	"iwx/lib/site/job"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

type logVerb struct {
	Follow bool   `short:"f" help:"Keep printing new lines as they arrive."`
	Lines  *int   `name:"limit" short:"n" placeholder:"N" help:"Number of recent lines to show (default: 20, or 10000 with --since)."`
	Since  string `placeholder:"TIME" help:"Show only lines since this time, such as 2h, today or 14:30."`
	Errors bool   `help:"Show only error logs, failed cron jobs, and requests with a 5xx status."`
	Plain  bool   `help:"Omit the server names, for log analyzers."`
	waitFlags
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
}

// Run prints the lines of the site from the logs of all servers, in the order of their time. A server
// that does not answer is named, and the exit code is 3.
func (v *logVerb) Run(c *cli.Context, server *local.Server) error {
	request := weblog.Request{Lines: 20, Errors: v.Errors}
	if v.Since != "" {
		from, err := input.Moment(v.Since, c.Now().Local())
		if period, wrong := input.Duration(v.Since); err != nil && wrong == nil && period > 0 {
			from = c.Now().Add(-period)
		} else if err != nil {
			return fault.New(fault.Usage, "--since: %w", err)
		}
		request.From, request.Lines = from.UnixMilli(), weblog.MaxLines
	}
	request.Lines = *cmp.Or(v.Lines, &request.Lines)
	if request.Lines > weblog.MaxLines {
		return fault.New(fault.Usage, "-n %d is out of range 0..%d", request.Lines, weblog.MaxLines)
	}
	row, err := sites.Find(c, server, v.Domain)
	if err != nil {
		return err
	}
	takenOver, err := server.Store.TakenOver(c, row.Domain)
	if err != nil {
		return err
	}
	request.Domain, request.Since = row.Domain, takenOver
	r, err := logs.Open(c, server, request)
	if err != nil {
		return err
	}
	if row.PHP != "" {
		r.Add("php", weblog.UserLog{Path: filepath.Join("/", server.Root, row.PHPDir("log"), "php.log"), UID: row.UID})
	}
	for _, s := range crontab.Of(&row.Site) {
		r.Add("cron", weblog.UserLog{Path: s.Log(server.Root), UID: row.UID, ErrorMark: job.ErrorMark})
	}
	width := 0
	for _, name := range r.Servers() {
		width = max(width, len(name))
	}

	// Begin with the last lines of all servers.
	lines, missing, err := r.Begin(v.Within)
	if err != nil {
		return err
	}
	if err := v.print(c, lines[max(0, len(lines)-request.Lines):], width); err != nil {
		return err
	}
	if v.Lines == nil && len(lines) >= weblog.MaxLines {
		c.Warnf("only the last %d lines are shown", request.Lines)
	}
	if missing != nil && !v.Follow {
		return fault.Hint(fault.New(fault.Unhealthy, "%s: no response, so its log lines are missing", strings.Join(missing, ", ")), "iwx-node status")
	}
	if !v.Follow {
		return nil
	}
	for _, name := range missing {
		c.Warnf("%s: no response; its log lines will be printed once it is back", name)
	}
	return r.Follow(func(lines []logs.Line) error { return v.print(c, lines, width) })
}

// print prints lines, each after the name of its server unless plain.
func (v *logVerb) print(c *cli.Context, lines []logs.Line, width int) error {
	for _, line := range lines {
		text := line.Text
		if !v.Plain {
			text = fmt.Sprintf("%-*s  %s", width, line.Server, text)
		}
		if err := c.Printf("%s\n", text); err != nil {
			return err
		}
	}
	return nil
}
