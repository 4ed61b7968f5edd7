// Package preflight checks whether a server meets the requirements of iwx
// before anything is written on it.
//
// Host.Probes are the checks of one server, Balance.Probes those of load balancing.
// Package join compares a joining node with its manager, and returns the same Check.
// All checks are made, also after a failure. Scripts and --ignore use their names, so
// these never change.
//
// A probe changes nothing. At most it binds a port, or mounts a share of an external
// NFS server for a moment, in a directory of its own.
package preflight

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"iwx/lib/sys/fault"
)

// Status is the result of a check.
type Status string

// The results, from good to bad.
const (
	Skip Status = "skip" // does not apply here
	OK   Status = "ok"
	Warn Status = "warn" // something will not work later, or nobody can tell
	Fail Status = "fail" // iwx would not work
)

// Check is the result of one probe. Its JSON form is documented, and the manager sends
// it to a node that joins.
type Check struct {
	Name   string `json:"name"`
	Status Status `json:"status"`
	Detail string `json:"detail"`           // what was found
	Remedy string `json:"remedy,omitempty"` // the command to run, or what to do
}

// The names of all checks.
const (
	NameRoot        = "root"
	NameSystemd     = "systemd"
	NameOS          = "os"
	NameAddresses   = "addresses"
	NameQuorumIP    = "quorum-ip"
	NamePorts       = "ports"
	NameDisk        = "disk"
	NameClockSync   = "clock-sync"
	NameSourcePorts = "source-ports"
	NameContainer   = "container"
	NameFirewall    = "firewall"
	NameSELinux     = "selinux"
	NameBans        = "bans"
	NameNFSClient   = "nfs-client"
	NameNFSServer   = "nfs-server"
	NameStorage     = "storage"
	NameWebServer   = "web-server"
	NamePHP         = "php"
	NameSFTP        = "sftp"
	NameDNS         = "dns"
	NameIPVS        = "ipvs"
	NameState       = "state"

	NameOSVersion = "os-version"
	NameArch      = "arch"
	NameSegment   = "segment"
	NameClock     = "clock"
	NameVersion   = "version"
	NameMachineID = "machine-id"
	NameName      = "name"
	NameUIDs      = "uids"
)

// Names returns the names of all checks: first those of a single server, then those
// that compare a node with its manager.
func Names() []string {
	return []string{
		NameRoot, NameSystemd, NameOS, NameAddresses, NameQuorumIP, NamePorts, NameDisk, NameClockSync, NameSourcePorts,
		NameContainer, NameFirewall, NameSELinux, NameBans, NameNFSClient, NameNFSServer, NameStorage, NameWebServer, NamePHP, NameSFTP, NameDNS, NameIPVS, NameState,
		NameOSVersion, NameArch, NameSegment, NameClock, NameVersion, NameMachineID, NameName, NameUIDs,
	}
}

// CheckNames fails if one of names is not the name of a check. The error lists the valid
// names.
func CheckNames(names []string) error {
	for _, n := range names {
		if !slices.Contains(Names(), n) {
			err := fault.New(fault.Usage, "no such check %q", n)
			return fault.Hint(err, "available checks: %s", strings.Join(Names(), ", "))
		}
	}
	return nil
}

// Ignore returns a copy of checks in which the named failures are warnings.
func Ignore(checks []Check, names []string) []Check {
	checks = slices.Clone(checks)
	for i, c := range checks {
		if c.Status == Fail && slices.Contains(names, c.Name) {
			checks[i].Status = Warn
			checks[i].Detail += " (ignored)"
		}
	}
	return checks
}

// Verdict returns the worst result among checks, Skip if there are none.
func Verdict(checks []Check) Status {
	order := []Status{Skip, OK, Warn, Fail}
	worst := 0
	for _, c := range checks {
		worst = max(worst, slices.Index(order, c.Status))
	}
	return order[worst]
}

// Err returns nil if no check failed, else an error with a line for each failure and a
// hint at --ignore.
func Err(checks []Check) error {
	var lines, names []string
	for _, c := range checks {
		if c.Status != Fail {
			continue
		}
		line := c.Name + ": " + c.Detail
		if c.Remedy != "" {
			line += "; " + c.Remedy
		}
		lines, names = append(lines, line), append(names, "--ignore "+c.Name)
	}
	if lines == nil {
		return nil
	}
	err := fault.New(fault.Failed, "%s", strings.Join(lines, "\n"))
	return fault.Hint(err, "fix the cause, or continue at your own risk with %s", strings.Join(names, " "))
}

// Probe makes a check. Run ignores a result that comes after its context has ended.
type Probe struct {
	Name string
	Run  func(ctx context.Context) Result
}

// Result is a Check without its name.
type Result struct {
	Status Status
	Detail string
	Remedy string
}

func skip(format string, args ...any) Result {
	return Result{Status: Skip, Detail: fmt.Sprintf(format, args...)}
}

func ok(format string, args ...any) Result {
	return Result{Status: OK, Detail: fmt.Sprintf(format, args...)}
}

func warn(remedy, format string, args ...any) Result {
	return Result{Status: Warn, Detail: fmt.Sprintf(format, args...), Remedy: remedy}
}

func fail(remedy, format string, args ...any) Result {
	return Result{Status: Fail, Detail: fmt.Sprintf(format, args...), Remedy: remedy}
}

// Run makes all probes at once and returns their checks in the same order. A probe that
// takes longer than limit becomes a warning, so that a hung mount does not hide the other
// results; its goroutine stays until the kernel returns.
func Run(ctx context.Context, probes []Probe, limit time.Duration) []Check {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	checks := make([]Check, len(probes))
	var probing sync.WaitGroup
	for i, p := range probes {
		probing.Go(func() { checks[i] = p.check(ctx) })
	}
	probing.Wait()
	return checks
}

// check runs the probe. When ctx ends, it leaves a probe that hangs behind.
func (p Probe) check(ctx context.Context) Check {
	done := make(chan Result, 1)
	go func() { done <- p.Run(ctx) }()
	var r Result
	select {
	case r = <-done:
	case <-ctx.Done():
		// Both may be ready: prefer the result.
		select {
		case r = <-done:
		default:
			r = warn("", "timed out waiting for a response")
		}
	}
	return Check{Name: p.Name, Status: r.Status, Detail: r.Detail, Remedy: r.Remedy}
}
