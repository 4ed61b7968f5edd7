package feature

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/ops/setup/installer"
	"iwx/lib/site/webmodule"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

func (i *Installer) apacheSteps() []installer.Step {
	web := i.family.Web[0]
	steps := []installer.Step{i.workersStep(web), i.modulesStep(web), i.startStep(web.Name)}
	if i.family.ManualStart { // the first start creates a certificate, without which httpd cannot list its modules
		steps[1], steps[2] = steps[2], steps[1]
	}
	return steps
}

// modulesStep enables the modules that the virtual hosts of sites use.
func (i *Installer) modulesStep(web host.WebServer) installer.Step {
	var missing []string
	return installer.Step{
		Needed: func() (string, error) {
			listing, err := i.listing(cmp.Or(web.Control, web.Name), webmodule.Listing(web.Syntax))
			if err != nil && i.family.ManualStart { // it has never started, or startStep reports why it cannot
				return "", nil
			}
			missing = slices.DeleteFunc([]string{"expires", "headers", "http2", "proxy", "proxy_fcgi", "proxy_http", "remoteip", "rewrite", "ssl"},
				func(module string) bool { return webmodule.Has(web.Syntax, listing, module) })
			if len(missing) == 0 || listing == "" && i.family.ManualStart { // its packages load all of them
				return "", err
			}
			return "enable modules and restart " + web.Name + ": " + strings.Join(missing, " "), err
		},
		Do: func() error {
			if err := i.needsRestart(web.Name); err != nil {
				return err
			}
			if _, err := command.Output(i.ctx, "sh", "-c", webmodule.Enable(web.Name, missing...)); err != nil {
				return fault.Hint(err, "systemctl status %s", web.Name)
			}
			return atomicfile.Remove(i.restartMark(web.Name))
		},
	}
}

// workers raises Debian's limit of 150 concurrent requests to Apache's own default. One slow site could hold them all.
// These requests take 16 processes. The other slots are for old processes, which finish their connections after a reload.
const workers = `# Added by iwx-cluster-setup. You may edit this file; it overrides mpm_event.conf.
<IfModule mpm_event_module>
` + slotsLine + `	MaxRequestWorkers 400
</IfModule>
`

// slotsLine is the line of workers that versions up to 0.2.3036 did not write.
const slotsLine = "\tServerLimit 64\n"

var workersLimit = input.Pattern(`(?im)^\s*(?:MaxRequestWorkers|MaxClients|ServerLimit|ThreadsPerChild)\s+(\d+)`)

// workersStep writes workers, unless the administrator has changed the limits.
func (i *Installer) workersStep(web host.WebServer) installer.Step {
	return installer.Step{
		Needed: func() (string, error) {
			if web.Tuning == "" {
				return "", nil
			}
			written, _ := os.ReadFile(i.path(web.Tuning)) // Apache reports an unreadable one
			isFormer := string(written) == strings.Replace(workers, slotsLine, "", 1)
			if !isFormer && !atomicfile.IsMissing(i.path(web.Tuning)) {
				return "", nil
			}
			files, _ := filepath.Glob(i.path(web.Base + "/*-enabled/*.conf")) // the pattern is valid
			for _, file := range append(files, i.path(web.Config)) {
				if file == i.path(web.Tuning) {
					continue
				}
				text, _ := os.ReadFile(file) // Apache reports an unreadable one
				for _, found := range workersLimit().FindAllStringSubmatch(string(text), -1) {
					if stock := []string{"150", "25"}; !slices.Contains(stock, found[1]) {
						return "", nil
					}
				}
			}
			if isFormer {
				return "give " + web.Name + " room for more old processes, and restart it: " + web.Tuning, nil
			}
			return "allow " + web.Name + " 400 concurrent requests: " + web.Tuning, nil
		},
		Do: func() error {
			if err := i.needsRestart(web.Name); err != nil {
				return err
			}
			return atomicfile.Write(i.path(web.Tuning), []byte(workers), 0o644)
		},
	}
}

// maskVarnishStep keeps the package from starting its own Varnish, which would open a public port. It leaves a Varnish that
// is already installed alone.
func (i *Installer) maskVarnishStep() installer.Step {
	unit := i.family.Unit(host.Varnish) + ".service"
	return installer.Step{
		Needed: func() (string, error) {
			if i.family.ManualStart || !atomicfile.IsMissing(i.path("usr/sbin/varnishd")) || !atomicfile.IsMissing(i.path("etc/systemd/system/"+unit)) {
				return "", nil
			}
			return "mask " + unit + ", which iwx does not use", nil
		},
		Do: func() error { return systemd.Do(i.ctx, "mask", unit, "varnishncsa.service") },
	}
}

func (i *Installer) checkWeb() error {
	if !i.awaitListener(func(l sockets.Listener) bool { return l.At.Port() == 80 }) {
		return fault.Hint(errors.New("nothing is listening on port 80"), "check the web server's Listen directives, then run this again")
	}
	return nil
}

// listenWait is how long a service that systemd has started may take to open its port.
const listenWait = 20 * time.Second

// awaitListener reports whether a matching TCP socket is listening, or begins to soon.
func (i *Installer) awaitListener(matches func(sockets.Listener) bool) bool {
	for waited := wait.Stopwatch(); !slices.ContainsFunc(sockets.Listeners(i.path("proc/self/net"), "tcp"), matches); {
		if waited() > listenWait || wait.Sleep(i.ctx, 200*time.Millisecond) != nil {
			return false
		}
	}
	return true
}
