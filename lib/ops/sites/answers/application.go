package answers

import (
	"cmp"
	"fmt"
	"slices"

	"iwx/lib/site"
)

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
