package setuptool

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"iwx/lib/cli"
	"iwx/lib/cluster/backup"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
)

type backupVerb struct {
	File  string `arg:"" optional:"" complete:"file" help:"Output file, or - for standard output (default: store it with the daily backups)."`
	Force bool   `help:"Overwrite the file if it exists."`
}

// Run writes a backup of state, keys and settings as of one moment, while the
// daemon goes on writing.
func (v *backupVerb) Run(c *cli.Context) error {
	if err := checkArgument(v.File); err != nil {
		return err
	}
	here, err := setup.OpenSetUp(c, local.At(c))
	if err != nil {
		return err
	}
	if !here.IsManager() {
		return fault.Hint(fault.New(fault.Failed, "this server is %s; only the manager can be backed up", here.Description()),
			"run this on the manager, at %s", here.Identity.Manager.Addr())
	}
	if v.File == "" {
		return here.BackUpDaily()
	}
	if v.File == "-" {
		if c.IsTerminal(c.Stdout) {
			return fault.Hint(fault.New(fault.Usage, "refusing to write a backup to a terminal"), "iwx-cluster-setup backup FILE")
		}
		return here.BackUp(func(b setup.Backup) (string, error) {
			_, stdout, _ := c.Streams()
			return "standard output", backup.Write(stdout, b.Recipients, b.Manifest, b.Files)
		})
	}

	// Check the file before the work: it takes a while.
	path, err := atomicfile.Follow(v.File)
	if err != nil {
		return err
	}
	dir := filepath.Dir(path)
	info, err := os.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fault.Hint(err, "mkdir -p %s", dir)
	case err != nil:
		return err
	case !info.IsDir():
		return fault.Hint(fault.New(fault.Usage, "%s is not a directory", dir), "choose another name")
	}
	info, err = os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return err
	case info.IsDir():
		return fault.Hint(fault.New(fault.Usage, "%s is a directory", v.File), "specify a file in it: iwx-cluster-setup backup %s", filepath.Join(v.File, "cluster.backup"))
	case !info.Mode().IsRegular():
		return fault.Hint(fault.New(fault.Usage, "%s is not a regular file", v.File), "iwx-cluster-setup backup - >%s", v.File)
	case !v.Force:
		return fault.Hint(fault.New(fault.Failed, "%s already exists", v.File), "choose another name, or overwrite it with --force")
	}
	return here.BackUp(func(b setup.Backup) (string, error) {
		return v.File, backup.WriteFile(path, b.Recipients, b.Manifest, b.Files)
	})
}
