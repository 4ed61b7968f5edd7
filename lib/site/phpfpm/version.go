package phpfpm

import (
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/site/phpinstall"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// Newest returns the newest of the versions, "" for none.
func Newest(versions []string) (newest string) {
	for _, version := range versions {
		if newest == "" || slices.Compare(phpinstall.VersionNumbers(version), phpinstall.VersionNumbers(newest)) > 0 {
			newest = version
		}
	}
	return newest
}

// Has reports whether a server with the installed parts can run a site that needs a part, such as "8.2" or
// "8.2-redis". If it lacks the version, as after an upgrade of the distribution, the next newer one runs the
// site.
func Has(installed []string, part string) bool {
	version, extension, _ := strings.Cut(part, "-")
	return slices.Contains(installed, strings.TrimSuffix(versionFor(installed, version)+"-"+extension, "-"))
}

// versionFor returns the installed version that runs the sites of a version: the same, or else the next
// newer one with the same major number. If there is none, it returns version. installed is the result of
// Installed.
func versionFor(installed []string, version string) string {
	closest, want := version, phpinstall.VersionNumbers(version)
	for _, other := range installed { // the newest first
		if n := phpinstall.VersionNumbers(other); !strings.Contains(other, "-") && n[0] == want[0] && slices.Compare(n, want) >= 0 {
			closest = other
		}
	}
	return closest
}

// Named returns the installed PHP-FPM of a version, or the newest if version is "". If it is not installed,
// the error's hint is the command that installs it.
func Named(root, version string) (*Server, error) {
	list := Find(root)
	for _, s := range list {
		if version == "" || s.Version == version {
			return s, nil
		}
	}
	return nil, Missing(version)
}

// extensions are those of PHP that keep sessions.
func extensions() []string { return []string{"redis", "memcached"} }

// Installed returns what is installed: "8.2" for PHP-FPM in that version, and "8.2-redis" for an
// extension that keeps sessions.
func Installed(root string) (parts []string) {
	for _, s := range Find(root) {
		parts = append(parts, s.Version)
		for _, name := range extensions() {
			if files, _ := filepath.Glob(filepath.Join(s.BelowRoot(s.Layout().Extensions), "*-"+name+".ini")); files != nil {
				parts = append(parts, s.Version+"-"+name)
			}
		}
	}
	return parts
}

// Needs returns the parts of PHP that a site needs, in the form of Installed: its version, such as "8.2",
// and "8.2-redis" if that extension keeps its sessions.
func Needs(spec *site.Spec) (parts []string) {
	if spec.PHP == "" || spec.Deleted {
		return nil
	}
	parts = []string{spec.PHP}
	for _, name := range extensions() {
		if strings.Contains(spec.Pool, "php_value[session.save_handler] = "+name+"\n") {
			parts = append(parts, spec.PHP+"-"+name)
		}
	}
	return parts
}

// Check fails if this server lacks what a site needs. The hint is the command that installs it.
func Check(root string, spec *site.Spec) error {
	if spec.PHP == "" {
		return nil
	}
	return CheckInstalled(Installed(root), spec)
}

// CheckInstalled is Check for a result of Installed.
func CheckInstalled(installed []string, spec *site.Spec) error {
	for _, part := range Needs(spec) {
		if !Has(installed, part) {
			version, _, _ := strings.Cut(part, "-")
			return Missing(strings.Replace(part, version, versionFor(installed, version), 1))
		}
	}
	return nil
}

// Missing returns the error for a part that is not installed: "8.2", "8.2-redis", or "" for PHP-FPM in any
// version.
func Missing(part string) error {
	version, extension, _ := strings.Cut(part, "-")
	name := strings.TrimSpace("PHP-FPM " + version)
	paths := (&phpinstall.FPM{Version: version}).Layout()
	err, install := fault.New(fault.Failed, "%s is not installed", name), paths.Package
	if extension != "" {
		err, install = fault.New(fault.Failed, "%s is missing the %s extension, which stores the sessions", name, extension), paths.Extension+extension
	}
	hint := host.FamilyOf("").InstallPackages(install)
	if paths.From != "" {
		hint += "\nthat package is in " + paths.From
	}
	return fault.Hint(err, "%s", hint)
}
