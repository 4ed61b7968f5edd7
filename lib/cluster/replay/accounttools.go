package replay

import (
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/queue"
	"iwx/lib/sys/atomicfile"
)

// An entry that creates a user may find it there already: it follows the manager, or the node has been a member before.
// So entries find wrappers of those tools first in their PATH, which succeed if there is nothing left to do.

const accountToolWrapper = `#!/bin/sh
iwx-node users is-done -- "${0##*/}" "$@" && exit
PATH=${PATH#*/account-tools:}
exec "${0##*/}" "$@"
`

// wrapAccountTools puts wrappers for this server's tools in the PATH of env, if c is a command of the administrator.
func wrapAccountTools(dir string, c *queue.Command, env []string) {
	at := slices.IndexFunc(env, func(variable string) bool { return strings.HasPrefix(variable, "PATH=") })
	hasOwnPath := at < 0 || slices.Contains(c.Env, env[at])
	if dir == "" || hasOwnPath || c.User != "" || strings.HasPrefix(c.Argv[0], "iwx-") || c.IsPush() {
		return
	}
	for _, tool := range []string{"useradd", "adduser", "groupadd", "addgroup", "userdel", "deluser", "groupdel", "delgroup"} {
		wrapper := filepath.Join(dir, tool)
		if atomicfile.Exists(wrapper) || queue.LookPath(tool, env) == "" {
			continue
		}
		_ = atomicfile.WriteWithDir(wrapper, []byte(accountToolWrapper), 0o755) // Without it, the tool itself runs.
	}
	env[at] = "PATH=" + dir + ":" + strings.TrimPrefix(env[at], "PATH=")
}
