package unit

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
)

// Each server keeps the status with which the last accepted release of a web application has answered, since the next
// release is compared with it. The record outlasts a reboot, and the suspension of the site.

func (u Units) acceptedFile(service string) string {
	return filepath.Join(u.SiteUnits, "accepted", service)
}

// AcceptedStatus returns the status of the front page of a web application's last accepted release, or 0 if none has been
// accepted. recorded is false if the application has been here since before releases were tried, or if the record is a
// redirect that an earlier version has not followed.
func (u Units) AcceptedStatus(service string) (status int, recorded bool) {
	text, err := os.ReadFile(u.acceptedFile(service))
	number, followed := strings.CutSuffix(strings.TrimSpace(string(text)), finalRedirect)
	status, _ = strconv.Atoi(number) // A damaged record counts as 0.
	if status/100 == 3 && !followed {
		return 0, false
	}
	return status, !os.IsNotExist(err)
}

// finalRedirect ends the record of a redirect that leads to another host, or in a loop.
const finalRedirect = " final"

// PutAcceptedStatus stores what AcceptedStatus returns.
func (u Units) PutAcceptedStatus(service string, status int) error {
	stored, recorded := u.AcceptedStatus(service)
	if recorded && stored == status {
		return nil
	}
	if err := atomicfile.MkdirAll(filepath.Dir(u.acceptedFile(service)), 0o700); err != nil {
		return err
	}
	text := strconv.Itoa(status)
	if status/100 == 3 {
		text += finalRedirect
	}
	return atomicfile.Write(u.acceptedFile(service), []byte(text+"\n"), 0o600)
}

// trackApplication begins the record of a web application that is new on this server, and removes that of a deleted one.
// stored is the site's unit until now, and may be nil.
func (u Units) trackApplication(spec *site.Spec, stored *Site) error {
	name := spec.ApplicationService()
	_, recorded := u.AcceptedStatus(name)
	wanted := spec.HasWebApplication() && !spec.Deleted
	known := stored != nil && slices.ContainsFunc(stored.Services, func(svc Service) bool { return svc.Name == name })
	switch {
	case recorded && !wanted:
		return atomicfile.Remove(u.acceptedFile(name))
	case !recorded && wanted && !known:
		return u.PutAcceptedStatus(name, 0)
	}
	return nil
}
