package answers

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"iwx/lib/queue"
	"iwx/lib/site"
)

// undoCommands returns the commands that restore how a site was served. With "", the change cannot affect its answers.
func undoCommands(before, after *site.Site) string {
	var commands []string
	if command := undoApplication(before, after); command != nil {
		commands = append(commands, queue.Join(command))
	}
	if flags := undoFlags(before, after); flags != nil {
		commands = append(commands, queue.Join(append([]string{"iwx-site", "edit", before.Domain}, flags...)))
	}
	return strings.Join(commands, " && ")
}

// undoFlags returns the flags of iwx-site edit for undoCommands.
func undoFlags(before, after *site.Site) (flags []string) {
	restore := func(flag, old, now, unset string) {
		if old != now {
			flags = append(flags, flag+"="+cmp.Or(old, unset))
		}
	}
	lacking := func(flag string, list, in []string) {
		for _, value := range list {
			if !slices.Contains(in, value) {
				flags = append(flags, flag+"="+value)
			}
		}
	}
	restore("--docroot", before.Docroot, after.Docroot, site.RootName)
	restore("--htaccess", before.Htaccess, after.Htaccess, site.LimitedHtaccess)
	restore("--template", before.Template, after.Template, "default")
	restore("--index", strings.Join(before.Index, ","), strings.Join(after.Index, ","), "default")
	restore("--missing", missingPage(before), missingPage(after), "")
	restore("--php", before.PHP, after.PHP, "none")
	restore("--redirect", before.Redirect, after.Redirect, "none")
	restore("--proxy", before.Proxy, after.Proxy, "none")
	lacking("--close", before.Closed, after.Closed)
	lacking("--no-close", after.Closed, before.Closed)
	lacking("--alias", before.Aliases, after.Aliases) // A new alias changes no answer.
	lacking("--php-set", before.PHPSettings, after.PHPSettings)
	lacking("--php-set", withoutValues(after.PHPSettings), withoutValues(before.PHPSettings))
	switch {
	case before.Localhost && !after.Localhost:
		flags = append(flags, "--localhost")
	case !before.Localhost && after.Localhost:
		flags = append(flags, "--no-localhost")
	}
	switch {
	case after.Challenges != "" || (before.Certificate == "") == (after.Certificate == ""): // A renewal is no edit.
	case before.Certificate == "":
		flags = append(flags, "--tls=none")
	case before.Challenges != "":
		flags = append(flags, "--tls=auto")
	default:
		flags = append(flags, "--tls-cert=FILE", "--tls-key=FILE")
	}
	return flags
}

func missingPage(s *site.Site) string {
	if s.NotFound {
		return "404"
	}
	return "index.php"
}

// withoutValues turns each "name=value" into "name=", which restores the default.
func withoutValues(settings []string) (names []string) {
	for _, setting := range settings {
		name, _, _ := strings.Cut(setting, "=")
		names = append(names, name+"=")
	}
	return names
}

// undoApplication returns the command that restores a site's web application, or nil if it would answer the same. Stopping
// and starting it do not count.
func undoApplication(before, after *site.Site) []string {
	old, now := before.WebApplication(), after.WebApplication()
	switch {
	case old == nil && now == nil:
		return nil
	case old == nil:
		return []string{"iwx-site", "program", "delete", before.Domain, now.Name}
	case now != nil && slices.Equal(old.Command, now.Command) && slices.Equal(old.Static, now.Static) &&
		old.Directory == now.Directory && old.EnvFile == now.EnvFile:
		return nil
	}
	command := []string{"iwx-site", "program", "set", before.Domain, old.Name, "--web"}
	if old.Directory != "" {
		command = append(command, "--dir="+old.Directory)
	}
	if old.StopTimeout != 0 && old.StopTimeout != 60 {
		command = append(command, fmt.Sprintf("--stop-timeout=%ds", old.StopTimeout))
	}
	if old.EnvFile != "" || now != nil && now.EnvFile != "" {
		command = append(command, "--env-file="+cmp.Or(old.EnvFile, "none"))
	}
	for _, static := range old.Static {
		command = append(command, "--static="+static)
	}
	if old.Static == nil && now != nil && now.Static != nil {
		command = append(command, "--static=none")
	}
	return slices.Concat(command, []string{"--"}, old.Command)
}
