// Package prereq has the results of checking a server's prerequisites. Package preflight produces them by probing one
// server, and package join by comparing a node with its manager. Scripts and --ignore use the names of the checks, so
// these never change.
package prereq

import (
	"slices"
	"strings"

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

// SyncClocks is the hint for two servers whose clocks differ. The commands
// depend on what each server has installed.
const SyncClocks = "synchronise both clocks: run iwx-cluster-setup preflight on each and see the clock-sync check"
