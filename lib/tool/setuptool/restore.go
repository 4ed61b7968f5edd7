package setuptool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/takeover"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

type restoreVerb struct {
	cli.Yes
	File        string   `arg:"" optional:"" complete:"file" help:"The backup file."`
	Repository  string   `placeholder:"LOCATION" help:"Restore from the newest snapshot in this repository instead of a file."`
	Environment string   `placeholder:"FILE" complete:"file" help:"File containing the repository's credentials, in the format of backup.environment."`
	At          string   `placeholder:"TIME" help:"Use the latest snapshot taken at or before this time, such as 'yesterday 14:30'."`
	Key         string   `placeholder:"FILE" complete:"file" help:"File containing the recovery key, or - for standard input (default: prompt for it)."`
	Address     ip       `placeholder:"IP" complete:"address" help:"With --root, this server's own address."`
	Ignore      []string `placeholder:"CHECK" complete:"check" help:"Continue even if this check fails."`
	Force       bool     `help:"Restore even if this server is the cluster's manager; entries queued since the backup are lost."`
	DryRun      bool     `help:"Verify the backup and run the checks, but change nothing."`
}

// Run makes this server the manager that the backup was made of. Nothing is
// touched before all of the backup has been verified.
func (v *restoreVerb) Run(c *cli.Context) error {
	const hint = "iwx-cluster-setup restore FILE\niwx-cluster-setup restore --repository LOCATION"
	switch {
	case (v.File == "") == (v.Repository == ""):
		return fault.Hint(fault.New(fault.Usage, "specify either a backup file or --repository"), hint)
	case v.Repository == "" && v.Environment+v.At != "":
		return fault.Hint(fault.New(fault.Usage, "--environment and --at require --repository"), hint)
	}
	here, err := setup.Open(c, local.At(c))
	if err != nil {
		return err
	}
	options := takeover.RestoreOptions{File: v.File, Address: v.Address.Addr, Ignore: v.Ignore, Force: v.Force, DryRun: v.DryRun, Yes: v.Yes.Yes}
	var file *input.File
	if v.File != "" { // before somebody looks for the key
		if file, err = input.Open(c, v.File); err != nil {
			return err
		}
		defer file.Close()
	}
	key, err := local.RecoveryKey(c, v.Key)
	if err != nil {
		return err
	}
	if v.Repository != "" {
		return takeover.RestoreFromRepository(here, takeover.Repository{Location: v.Repository, Environment: v.Environment, At: v.At}, key, options)
	}
	return takeover.Restore(here, file, key, options)
}
