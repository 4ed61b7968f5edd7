package queue

import "fmt"

// ScriptLine is String for output that scripts read. They rely on the form in which all releases have printed a push.
func (c *Command) ScriptLine() string {
	push := c.Push()
	switch {
	case c.Sensitive:
		return Quote(c.Argv[0]) + " (sensitive)"
	case push == nil, c.Argv[1] == "install":
		return Join(c.Argv)
	}

	argv, named := []string{"iwx-queue", "install"}, push.Named()
	if push.IsUndo() {
		argv, named = []string{"iwx-queue", "undo", fmt.Sprint(push.Undoes.Seq)}, nil
	} else if push.Deletes() {
		argv = append(argv, "--delete")
	}
	for _, item := range named {
		argv = append(argv, "--path", item.Path)
	}
	if len(named) == 1 && named[0].Kind == ItemFile {
		file := named[0]
		argv = append(argv, "--mode", fmt.Sprintf("%04o", file.Mode))
		argv = append(argv, "--owner", file.Owner, "--uid", fmt.Sprint(file.UID))
		argv = append(argv, "--group", file.Group, "--gid", fmt.Sprint(file.GID))
	}
	return Join(append(argv, push.commandFlags()...))
}
