package setuptool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/takeover"
	"iwx/lib/sys/input"
)

type restoreVerb struct {
	cli.Yes
	File    string   `arg:"" complete:"file" help:"The backup."`
	Key     string   `placeholder:"FILE" complete:"file" help:"File that holds the recovery key; - for standard input. Without it, the key is asked for."`
	Address ip       `placeholder:"IP" complete:"address" help:"With --root: the server's own address, beside the quorum IP."`
	Ignore  []string `placeholder:"CHECK" complete:"check" help:"Go on although this check fails."`
	Force   bool     `help:"Also on a server that is this cluster's manager: entries queued since the backup are given up."`
	DryRun  bool     `help:"Verify the backup, make the checks, print what would be done, and do nothing."`
}

// Run makes this server the manager that the backup was made of. Nothing is
// touched before all of the backup has been verified.
func (v *restoreVerb) Run(c *cli.Context) error {
	here, err := setup.Open(c)
	if err != nil {
		return err
	}
	file, err := input.Open(c, v.File) // before somebody looks for the key
	if err != nil {
		return err
	}
	defer file.Close()
	key, err := local.RecoveryKey(c, v.Key)
	if err != nil {
		return err
	}
	return takeover.Restore(here, file, key, takeover.RestoreOptions{
		File: v.File, Address: v.Address.Addr, Ignore: v.Ignore, Force: v.Force, DryRun: v.DryRun, Yes: v.Yes.Yes,
	})
}
