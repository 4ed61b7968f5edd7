package setup

import (
	"fmt"
	"strconv"
	"time"

	"iwx/lib/cluster/join"
	"iwx/lib/cluster/preflight"
	"iwx/lib/sys/command"
	"iwx/lib/sys/host"
)

// CheckLimit limits the time of all checks. Only a hung mount takes so long.
const CheckLimit = 10 * time.Second

// PreflightHost returns the description of this server for the checks.
func (here *Host) PreflightHost(role preflight.Role) preflight.Host {
	s := preflight.Host{
		Paths: here.Paths, Facts: here.Facts, Role: role, Port: uint16(here.Config.Cluster.Port),
		EndpointPort: uint16(here.Config.LB.EndpointPort), Storage: here.Config.Storage, Homes: here.Config.Homes(), DNS: here.Config.DNS, WebServer: here.Config.Site.WebServer,
		Database: here.Config.Database, Sys: "/", Command: command.Run, ProbeAddress: host.ProbeAddress,
	}
	if id := here.Identity; id != nil {
		s.Existing = preflight.Existing{Role: preflight.Role(id.Role), Cluster: id.ClusterName, Same: preflight.Role(id.Role) == role}
	}
	return s
}

// RequireChecks makes the checks and prints the warnings. It fails if a check fails that is not ignored.
func (here *Host) RequireChecks(s preflight.Host, ignore []string) error {
	if err := preflight.CheckNames(ignore); err != nil {
		return err
	}
	ended := here.AnnounceIfSlow("run the preflight checks")
	checks := preflight.Ignore(preflight.Run(here.Ctx, s.Probes(), CheckLimit), ignore)
	ended()
	here.PrintWarnings(checks)
	return preflight.Err(checks)
}

// PrintWarnings prints the checks that are warnings.
func (here *Host) PrintWarnings(checks []preflight.Check) {
	for _, c := range checks {
		if c.Status != preflight.Warn {
			continue
		}
		text := c.Name + ": " + c.Detail
		if c.Remedy != "" {
			text += "; " + c.Remedy
		}
		here.Warnf("%s", text)
	}
}

// ClockResult returns the result for the difference between the manager's clock and this one.
func ClockResult(ahead time.Duration) preflight.Result {
	if ahead.Abs() <= join.MaxSkew {
		return preflight.Result{Status: preflight.OK, Detail: "the manager's clock is less than " + strconv.Itoa(int(join.MaxSkew.Seconds())) + " s away"}
	}
	direction := "behind"
	if ahead < 0 {
		direction = "ahead of"
	}
	return preflight.Result{
		Status: preflight.Fail, Remedy: preflight.SyncClocks,
		Detail: fmt.Sprintf("this server's clock is %.0f s %s the manager's", ahead.Abs().Seconds(), direction),
	}
}
