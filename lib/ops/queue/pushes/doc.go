// Package pushes has the manager's side of iwx-queue push, undo and untrack, each of which queues a queue.Revision.
//
// Package baseline derives the tracked files from those, package tracked compares a server with them, and package receive
// carries out an entry.
package pushes
