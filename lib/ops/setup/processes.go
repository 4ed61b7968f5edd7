package setup

import (
	"iwx/lib/local"
	"iwx/lib/site/hidepid"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
)

// processesStep hides the customers' processes from each other in a new cluster, unless the administrator's settings
// already decide that. The setting is off by default, because the monitoring of an existing cluster may read /proc.
func (here *Host) processesStep() Step {
	const key = "site.hide_processes"
	return Step{
		what: "turn on " + key,
		done: func() (bool, error) {
			if here.Identity != nil || here.Sandboxed() {
				return true, nil
			}
			file, err := local.ReadSettings(here.Ctx, here.Paths)
			if err != nil {
				return false, err
			}
			return file.Has(key), nil
		},
		do: func() (err error) {
			if err := hidepid.CheckKernel(here.Ctx); err != nil {
				here.Warnf("customers can see each other's processes, because /proc cannot be remounted here: %s; see iwx-limits(7)",
					fault.Message(err))
				return nil
			}
			here.Config, _, err = here.ChangeSettings(here.Ctx, func(file *conf.File) error { return file.Set(key, "true") })
			return err
		},
	}
}
