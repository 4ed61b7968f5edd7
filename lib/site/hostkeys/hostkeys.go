// Package hostkeys finds the SSH host keys that customers know. A manager that has replaced another one inherits that
// one's keys, and package sftp presents them at the addresses that have moved. This package only reads.
package hostkeys

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
)

// ownDir returns the directory of this server's own host keys below root.
func ownDir(root string) string { return filepath.Join("/", root, "etc/ssh") }

// InheritedDir returns the directory of the inherited host keys below root.
func InheritedDir(root string) string { return filepath.Join(ownDir(root), "iwx-host-keys") }

// In returns the files of the private host keys in a directory.
func In(dir string) []string {
	files, _ := filepath.Glob(filepath.Join(dir, "ssh_host_*_key"))
	return files
}

// Known returns the files of the host keys that customers know: the inherited ones, or else this server's own.
func Known(root string) []string {
	if files := In(InheritedDir(root)); files != nil {
		return files
	}
	return In(ownDir(root))
}

// Inherited reports whether customers know other host keys than this server's own.
func Inherited(root string) bool {
	return slices.ContainsFunc(In(InheritedDir(root)), func(file string) bool {
		inherited, _ := os.ReadFile(file)
		own, _ := os.ReadFile(filepath.Join(ownDir(root), filepath.Base(file)))
		return !bytes.Equal(inherited, own)
	})
}
