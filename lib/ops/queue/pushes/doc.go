// Package pushes has the rules of iwx-queue push and undo. On the manager, it turns files into entries and fits those
// in with earlier pushes and the baseline. On a node, it carries out such an entry.
//
// Package install reads and writes the files, and package baseline has the pure functions that combine pushes.
package pushes
