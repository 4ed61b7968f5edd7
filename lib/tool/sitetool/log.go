package sitetool

import (
	"fmt"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/logs"
	"iwx/lib/ops/sites"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/fault"
)

type logVerb struct {
	Follow bool `short:"f" help:"Keep printing new lines as they arrive."`
	Lines  int  `name:"limit" aliases:"lines" short:"n" default:"20" placeholder:"N" help:"Number of recent lines to show."`
	Plain  bool `help:"Omit the server names, for log analyzers."`
	waitFlags
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
}

// Run prints the lines of the site from the logs of all servers, in the order of their time. A server
// that does not answer is named, and the exit code is 3.
func (v *logVerb) Run(c *cli.Context, server *local.Server) error {
	if v.Lines < 0 || v.Lines > weblog.MaxLines {
		return fault.New(fault.Usage, "-n %d is out of range 0..%d", v.Lines, weblog.MaxLines)
	}
	row, err := sites.Find(c, server, v.Domain)
	if err != nil {
		return err
	}
	takenOver, err := server.Store.TakenOver(c, row.Domain)
	if err != nil {
		return err
	}
	r, err := logs.Open(c, server, weblog.Request{Domain: row.Domain, Lines: v.Lines, Since: takenOver})
	if err != nil {
		return err
	}
	defer r.Close()
	if row.PHP != "" {
		r.AddPHP(&row.Site)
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
	if err := v.print(c, lines[max(0, len(lines)-v.Lines):], width); err != nil {
		return err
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
