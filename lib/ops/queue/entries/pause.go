package entries

import (
	"context"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/sys/lists"
)

// SetPaused pauses or resumes the queues of the selected nodes. A command that is running continues.
func SetPaused(ctx context.Context, server *local.Server, selection cluster.Selection, paused bool) error {
	nodes, err := SelectNodes(ctx, server, selection)
	if err != nil {
		return err
	}
	word := "resumed"
	if paused {
		word = "paused"
	}
	changes := slices.DeleteFunc(nodes, func(n cluster.Node) bool { return n.Paused == paused })
	if len(changes) == 0 {
		server.Notef("nothing to do: already %s", word)
		return nil
	}
	if err := server.Store.Pause(ctx, lists.Map(changes, NodeID), paused); err != nil {
		return err
	}
	server.Poke()
	server.Notef("%s %s", word, NameList(changes))
	return nil
}
