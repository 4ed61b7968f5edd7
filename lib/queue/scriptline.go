package queue

import "fmt"

// ScriptLine is String for output that scripts read. They rely on the form in which all releases have printed a push.
func (c *Command) ScriptLine() string {
	if revision := c.RevisionSummary(); revision != nil {
		return revision.ScriptLine
	}
	push := c.Push()
	switch {
	case c.Sensitive:
		return Quote(c.Argv[0]) + " (sensitive)"
	case push == nil, c.Argv[1] == "install":
		return Join(c.Argv)
	case push.IsUndo():
		return UndoScriptLine(push.Undoes, push.Rule())
	}
	return PushScriptLine(push.Named(), push.Rule())
}

// PushScriptLine returns the ScriptLine of a push of some files with the options of a rule.
func PushScriptLine(named []Item, options Rule) string {
	argv := []string{"iwx-queue", "install"}
	if options.Delete {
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
	return Join(append(argv, options.CommandFlags()...))
}

// UndoScriptLine returns the ScriptLine of an undo with the commands of a rule.
func UndoScriptLine(push OpID, options Rule) string {
	return Join(append([]string{"iwx-queue", "undo", fmt.Sprint(push.Seq)}, options.CommandFlags()...))
}
