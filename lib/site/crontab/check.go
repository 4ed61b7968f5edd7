package crontab

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

var (
	expansion = input.Pattern(`\$\w+|\$\{\w+\}`)
	field     = input.Pattern(`^[\d*][\d*/,-]*\s`) // of the time
	program   = input.Pattern(`^[\w./+-]+$`)
)

// Check is Parse for a new crontab. It fails also for jobs that cron(8) starts and that cannot work on
// this server. It returns warnings about programs that are missing here.
func Check(ctx context.Context, name, text string) (warnings []string, err error) {
	c := cronEnv{ctx: ctx, shell: "/bin/sh", path: "/usr/bin:/bin", found: map[string]bool{}} // as cron(8) sets them
	_, err = parse(name, text, func(line string, parsed any) error {
		if err := errors.Join(ctx.Err(), input.CheckTyped(line)); err != nil {
			return err
		}
		if s, is := parsed.(setting); is {
			return c.setting(s)
		}
		return c.job(parsed.(Job))
	})
	for _, missing := range c.missing {
		warnings = append(warnings, fmt.Sprintf("%s: there is no program %s on this server", name, missing))
	}
	return warnings, err
}

// cronEnv has the variables of cron(8) at a line.
type cronEnv struct {
	ctx         context.Context
	shell, path string
	missing     []string        // programs
	found       map[string]bool // programs, each with the PATH for which it was found
}

// setting fails for a line NAME=VALUE that cron(8) does not take as it is meant.
func (c *cronEnv) setting(s setting) error {
	if !slices.Contains([]string{"SHELL", "PATH", "HOME", "MAILTO"}, s.name) {
		return nil
	}
	if variable := expansion().FindString(s.value); variable != "" {
		return fmt.Errorf("cron(8) does not replace %s in the value of %s: write it out, such as PATH=/usr/local/bin:/usr/bin:/bin", variable, s.name)
	}
	if value, _, comment := strings.Cut(s.value, " #"); comment {
		return fmt.Errorf("cron(8) takes the comment for a part of the value: write %s=%s", s.name, strings.TrimSpace(value))
	}
	switch s.name {
	case "SHELL":
		_, err := exec.LookPath(s.value)
		if err != nil || !filepath.IsAbs(s.value) || slices.Contains([]string{"nologin", "false"}, filepath.Base(s.value)) {
			return fmt.Errorf("%s is no shell of this server: write SHELL=/bin/sh, or leave the line out", s.value)
		}
		c.shell = s.value
	case "PATH":
		c.path = s.value
	}
	return nil
}

// job fails for a job that cron(8) would not run as it is meant.
func (c *cronEnv) job(j Job) error {
	// cron(8) ends the command at the first % without a backslash, and the rest is standard input.
	whole := strings.ReplaceAll(j.Command, `\%`, "%")
	command, _, cut := strings.Cut(strings.ReplaceAll(j.Command, `\%`, "\x00"), "%")
	command = strings.ReplaceAll(command, "\x00", "%")
	wrong := c.syntax(command)
	switch {
	case field().MatchString(command):
		return errors.New("it has six fields for the time, and cron(8) knows five: MINUTE HOUR DAY MONTH WEEKDAY")
	case strings.HasSuffix(command, `\`):
		return errors.New("cron(8) does not continue a line after a backslash: write the command in one line")
	case cut && (wrong != "" || strings.HasSuffix(command, "+")) && c.syntax(whole) == "": // as in date +%F
		return fmt.Errorf("cron(8) ends the command at the %%: write %s %s", j.Schedule, strings.ReplaceAll(whole, "%", `\%`))
	case wrong != "":
		return fmt.Errorf("%s cannot read the command: %s", c.shell, wrong)
	}

	// The first word is a program, unless the shell has to make one of it, or it is in the user's home.
	words := strings.Fields(command + " :")
	first := words[0]
	if !program().MatchString(first) || strings.Contains(first, "/") && !filepath.IsAbs(first) || slices.Contains(c.missing, first) || c.has(first) {
		return nil
	}
	_, err := host.LookupUser(c.ctx, first)
	if len(words) > 2 && (err == nil || filepath.IsAbs(words[1]) && c.has(words[1])) {
		_, rest, _ := strings.Cut(j.Command, first)
		return fmt.Errorf("%s is a user, as in /etc/crontab, and no program: jobs run as the user of the site; write %s %s", first, j.Schedule, strings.TrimSpace(rest))
	}
	c.missing = append(c.missing, first)
	return nil
}

// has reports whether the shell finds a program, or has it built in.
func (c *cronEnv) has(name string) bool {
	key := c.path + " " + name
	if c.found[key] {
		return true
	}
	cmd := exec.CommandContext(c.ctx, "/bin/sh", "-c", `command -v -- "$1"`, "sh", name)
	cmd.Env = []string{"PATH=" + c.path}
	c.found[key] = cmd.Run() == nil
	return c.found[key]
}

// syntax returns what the shell has against a command, which it does not run; "" for nothing. It takes the
// shell of this name in /bin: another one may belong to the user of the site.
func (c *cronEnv) syntax(command string) string {
	shells := []string{"sh", "dash", "bash"}
	if !strings.ContainsAny(command, "'\"`()&|;<>{}\\") || !slices.Contains(shells, filepath.Base(c.shell)) {
		return ""
	}
	out, err := exec.CommandContext(c.ctx, filepath.Join("/bin", filepath.Base(c.shell)), "-n", "-c", command).CombinedOutput()
	if err == nil {
		return ""
	}
	first, _, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	return first
}
