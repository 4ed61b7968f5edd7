package sitetool

import (
	"context"
	"io"
	"os"
	"path/filepath"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/site"
	"iwx/lib/site/supervisor"
	"iwx/lib/sys/fault"
)

type runVerb struct {
	Sensitive bool     `help:"Keep the command's arguments out of the journal."`
	Program   string   `placeholder:"NAME" help:"Use the directory and the variables of this program of the site."`
	Domain    string   `arg:"" complete:"site" help:"The site's domain name."`
	Command   cli.Argv `arg:"" passthrough:"partial" complete:"command" help:"The command and its arguments."`
}

// Run runs the command on this server, and exits with its exit code.
func (v *runVerb) Run(c *cli.Context, server *local.Server) error {
	row, err := sites.Find(c, server, v.Domain)
	if err != nil {
		return err
	}
	if row.Deleted {
		return checkActive(&row.Spec)
	}
	var like *site.Program
	if v.Program != "" {
		named := programArgs{Name: v.Program}
		i, err := named.index(&row.Site)
		if err != nil {
			return err
		}
		like = &row.Programs[i]
	}
	if row.Suspended {
		if err := supervisor.WriteCLI(server.Root, row.Spec); err != nil {
			return err
		}
		cleanup, err := sites.BeginCleanup(c, server, &row.Site)
		if err != nil {
			return err
		}
		defer endCleanup(c, cleanup, &row.Site)
	}
	if _, err := os.Stat(filepath.Join(server.SiteCLI(row.PHPService()), "php")); err != nil && row.Pool != "" {
		c.Warnf("the php command for PHP %s is missing; install that version's command-line package, or run iwx-site check", row.PHP)
	}
	var env []string
	for _, name := range []string{"TERM", "LANG", "LC_ALL", "TZ"} {
		if value := c.Getenv(name); value != "" {
			env = append(env, name+"="+value)
		}
	}
	c.Clean() // a shell that stays open must not keep the state open
	stdin, stdout, stderr := c.Streams()
	code, err := supervisor.RunCommand(c, server.Root, &row.Site, like, v.Command, env, []*os.File{stdin.(*os.File), stdout.(*os.File), stderr.(*os.File)})
	if err != nil {
		return err
	}
	return cli.Exit(fault.Code(code))
}

// endCleanup opens the state again for sites.EndCleanup, even after an interrupt.
func endCleanup(c *cli.Context, cleanup io.Closer, s *site.Site) {
	cleanup.Close()
	after := *c
	after.Context = context.WithoutCancel(c.Context)
	server, err := local.Open(&after)
	if err == nil {
		defer server.Store.Close()
		err = sites.EndCleanup(&after, server, s.UID)
	}
	if err != nil {
		c.Warnf("the database logins of %s may still be unlocked: %s; to lock them: iwx-site suspend %[1]s", s.Domain, err)
	}
}
