// Package entries has the rules of iwx-queue(8) for entries of any kind: how they are named and found, how they are
// queued, how far the nodes have come with them, and how a halted or diverged queue is repaired. Package pushes adds
// the rules for files.
//
// It changes only the state of this server and wakes the daemon, which does the rest.
package entries
