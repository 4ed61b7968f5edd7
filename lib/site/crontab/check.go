package crontab

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/sys/command"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

var (
	expansion = input.Pattern(`\$\w+|\$\{\w+\}`)
	field     = input.Pattern(`^[\d*][\d*/,-]*\s`)            // of the time
	cutWord   = input.Pattern(`(\+|://\S*|[=?]\S*|\s\+\S*)$`) // the start of a URL, a value or a format of date(1)
	program   = input.Pattern(`^[\w./+-]+$`)
)

// Check checks a new crontab more strictly than Parse: it also fails for lines that cron(8) accepts but that
// cannot work on this server. It returns warnings about programs that are missing here. name is that of the
// file, for messages.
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
		warnings = append(warnings, fmt.Sprintf("%s: program %s not found on this server", name, missing))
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

// setting checks a line NAME=VALUE for common mistakes: a variable or a comment in the value, which cron(8)
// takes literally, or a shell that does not exist. It records SHELL and PATH for the jobs that follow.
func (c *cronEnv) setting(s setting) error {
	if !slices.Contains([]string{"SHELL", "PATH", "HOME", "MAILTO"}, s.name) {
		return nil
	}
	if variable := expansion().FindString(s.value); variable != "" {
		return fmt.Errorf("cron(8) does not expand %s in the value of %s: spell out the value, as in PATH=/usr/local/bin:/usr/bin:/bin", variable, s.name)
	}
	if value, _, comment := strings.Cut(s.value, " #"); comment {
		return fmt.Errorf("cron(8) treats the comment as part of the value: write %s=%s", s.name, strings.TrimSpace(value))
	}
	switch s.name {
	case "SHELL":
		_, err := exec.LookPath(s.value)
		if err != nil || !filepath.IsAbs(s.value) || slices.Contains([]string{"nologin", "false"}, filepath.Base(s.value)) {
			return fmt.Errorf("%s is not a shell on this server: write SHELL=/bin/sh, or remove the line", s.value)
		}
		c.shell = s.value
	case "PATH":
		c.path = s.value
	}
	return nil
}

// job checks a job for common mistakes: a sixth field of the time, a continued line, an unescaped %, an
// error of the shell's syntax, or a user's name before the command. It adds a program that does not exist to
// c.missing.
func (c *cronEnv) job(j Job) error {
	// cron(8) ends the command at the first % without a backslash, and the rest is standard input.
	uncut := strings.ReplaceAll(j.Command, `\%`, "%")
	command, _, hasPercent := strings.Cut(strings.ReplaceAll(j.Command, `\%`, "\x00"), "%")
	command = strings.ReplaceAll(command, "\x00", "%")
	syntaxError := c.syntax(command)
	switch {
	case field().MatchString(command):
		return errors.New("the schedule has six fields, but cron(8) expects five: MINUTE HOUR DAY MONTH WEEKDAY")
	case strings.HasSuffix(command, `\`):
		return errors.New("cron(8) does not support backslash continuations: write the command on one line")
	case hasPercent && (syntaxError != "" || cutWord().MatchString(command)) && c.syntax(uncut) == "":
		return fmt.Errorf("cron(8) treats %% as the end of the command: write %s %s", j.Schedule, strings.ReplaceAll(uncut, "%", `\%`))
	case syntaxError != "":
		return fmt.Errorf("%s cannot parse the command: %s", c.shell, syntaxError)
	}

	// Look up the first word as a program, unless the shell would expand it, or it is relative to the user's
	// home. The colon ensures that there is a first word.
	words := strings.Fields(command + " :")
	first := words[0]
	if !program().MatchString(first) || strings.Contains(first, "/") && !filepath.IsAbs(first) || slices.Contains(c.missing, first) || c.has(first) {
		return nil
	}
	_, err := host.LookupUser(c.ctx, first)
	if len(words) > 2 && (err == nil || filepath.IsAbs(words[1]) && c.has(words[1])) {
		_, rest, _ := strings.Cut(j.Command, first)
		return fmt.Errorf("%s is a user name (as in /etc/crontab), not a program; jobs always run as the site's user, so write %s %s", first, j.Schedule, strings.TrimSpace(rest))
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
	cmd := command.New(c.ctx, "/bin/sh", "-c", `command -v -- "$1"`, "sh", name)
	cmd.Env = []string{"PATH=" + c.path}
	c.found[key] = cmd.Run() == nil
	return c.found[key]
}

// syntax has the shell check a command without running it, and returns the first line of its error, or "".
// It checks only for sh, dash and bash, and always runs the one in /bin: a shell elsewhere may belong to the
// user of the site.
func (c *cronEnv) syntax(line string) string {
	shells := []string{"sh", "dash", "bash"}
	if !strings.ContainsAny(line, "'\"`()&|;<>{}\\") || !slices.Contains(shells, filepath.Base(c.shell)) {
		return ""
	}
	out, err := command.New(c.ctx, filepath.Join("/bin", filepath.Base(c.shell)), "-n", "-c", line).CombinedOutput()
	if err == nil {
		return ""
	}
	first, _, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	return first
}
