// Package pushes has the rules of iwx-queue push, undo and untrack. On the manager, it turns files into entries and fits those
// in with earlier pushes and the baseline. Package receive carries out such an entry.
//
// Package install reads and writes the files, and package baseline has the pure functions that combine pushes.
package pushes
