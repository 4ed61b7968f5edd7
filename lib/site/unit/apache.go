package unit

import (
	_ "embed"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"text/template"

	"iwx/lib/site"
	"iwx/lib/site/sandbox"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

//go:embed apache.conf
var apacheText string

var apacheTemplate = sync.OnceValues(func() (*template.Template, error) {
	return template.New("apache.conf").Funcs(template.FuncMap{"list": strings.Fields}).Parse(apacheText + vhost.Patterns())
})

// ApacheCertificate is the name of the throwaway certificate of a site's Apache in host.Paths.SiteScratch.
const ApacheCertificate = "certificate.pem"

// ApacheConfig returns the whole configuration of a site's own Apache. php is the socket of its PHP-FPM, and
// tasks is the site's limit of tasks, or 0. f.Cache is only set if its pages are cached.
func ApacheConfig(paths host.Paths, f vhost.Fields, php string, tasks int64) (string, error) {
	t, err := apacheTemplate()
	if err != nil {
		return "", err
	}
	if f.PHP != "" {
		f.PHP = php
	}
	processes := 3
	if tasks > 0 { // further processes leave half of the tasks to PHP and jobs
		processes = min(processes, max(1, int(tasks)/2/site.ApacheThreads))
	}
	var b strings.Builder
	err = t.Execute(&b, struct {
		vhost.Fields
		Modules, Scratch, Listen, PEM, Chunked, SourceHeader, Stranger, Probe, Keep string
		Threads, Processes, AllThreads                                              int
	}{
		f, vhost.ApacheModules(paths.Root), paths.SiteScratch, sandbox.RelayAddress, ApacheCertificate, ChunkedSuffix, sandbox.SourceHeader,
		sandbox.Stranger, sandbox.Probe, sandbox.Keep, site.ApacheThreads, processes, processes * site.ApacheThreads,
	})
	b.WriteString(vhost.UseRefresh(paths.Root, paths.SiteRun))
	return vhost.WithRoot(paths.Root, b.String()), err
}

// ApacheProgram returns the path of the distribution's Apache.
func ApacheProgram(root string) (string, error) {
	family := host.FamilyOf(root)
	path, err := exec.LookPath(family.Web[0].Name)
	if err == nil {
		_, err = os.Stat(filepath.Join(vhost.ApacheModules(root), "mod_ssl.so"))
	}
	if err != nil {
		return "", fault.Hint(fault.New(fault.Failed, "--htaccess own needs Apache with mod_ssl, which is not installed"), "%s", family.Install(host.ApacheProgram))
	}
	return path, nil
}

// CheckApache fails if this server cannot run an isolated Apache for a site.
func CheckApache(root string) error {
	if _, err := ApacheProgram(root); err != nil {
		return err
	}
	if err := sandbox.Check(); err != nil {
		return fault.Hint(fault.New(fault.Failed, "--htaccess own cannot isolate the site on this server: %w", err),
			"allow mount and network namespaces in this container, or use nginx and --htaccess limited; see iwx-limits(7)")
	}
	return nil
}
