package setuptool

import (
	"iwx/lib/cli"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/sys/fault"
)

type backupVerb struct {
	File  string `arg:"" optional:"" complete:"file" help:"Output file, or - for standard output (default: store it with the daily backups)."`
	Force bool   `help:"Overwrite the file if it exists."`
}

// Run writes a backup of state, keys and settings as of one moment, while the
// daemon goes on writing.
func (v *backupVerb) Run(c *cli.Context) error {
	if err := local.CheckTokenFile(v.File); err != nil {
		return err
	}
	here, err := setup.OpenSetUp(c, local.At(c))
	if err != nil {
		return err
	}
	if !here.IsManager() {
		return fault.Hint(fault.New(fault.Failed, "this server is %s; only the manager can be backed up", here.Description()),
			"run this on the manager, at %s", here.ManagerPlace())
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
			return "standard output", statebackup.Write(stdout, b.Recipients, b.Manifest, b.Files)
		})
	}
	return here.BackUpTo(v.File, v.Force)
}
