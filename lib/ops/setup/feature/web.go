package feature

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/condition"
	"iwx/lib/local"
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

// hasFormerWorkers reports whether a server has the text of workers that an earlier version wrote.
func hasFormerWorkers(root string, web host.WebServer) bool {
	written, _ := os.ReadFile(filepath.Join("/", root, web.Tuning)) // Apache reports an unreadable one
	return string(written) == strings.Replace(workers, slotsLine, "", 1)
}

// hasOwnLimits reports whether the administrator has changed Apache's limits in another file than that of workers.
func hasOwnLimits(root string, web host.WebServer) bool {
	files, _ := filepath.Glob(filepath.Join("/", root, web.Base, "*-enabled/*.conf")) // the pattern is valid
	for _, file := range append(files, filepath.Join("/", root, web.Config)) {
		if file == filepath.Join("/", root, web.Tuning) {
			continue
		}
		text, _ := os.ReadFile(file) // Apache reports an unreadable one
		for _, found := range workersLimit().FindAllStringSubmatch(string(text), -1) {
			if stock := []string{"150", "25"}; !slices.Contains(stock, found[1]) {
				return true
			}
		}
	}
	return false
}

// WorkersConditions gives the command that raises ServerLimit on a server that an earlier version has set up. An upgrade
// does not run it, because it restarts Apache.
func WorkersConditions(_ context.Context, server *local.Server) ([]condition.Condition, error) {
	web := host.FamilyOf(server.Root).Web[0]
	if web.Tuning == "" || !hasFormerWorkers(server.Root, web) || hasOwnLimits(server.Root, web) {
		return nil, nil
	}
	return []condition.Condition{{
		Kind: condition.KindReload, State: "little room", Advice: true,
		Detail: web.Name + " has room for few old processes, so changes can wait behind long connections; " +
			"to raise its ServerLimit and restart it: iwx-cluster-setup enable web",
	}}, nil
}

// workersStep writes workers, unless the administrator has changed the limits.
func (i *Installer) workersStep(web host.WebServer) installer.Step {
	return installer.Step{
		Needed: func() (string, error) {
			switch {
			case web.Tuning == "" || hasOwnLimits(i.paths.Root, web):
			case hasFormerWorkers(i.paths.Root, web):
				return "give " + web.Name + " room for more old processes, and restart it: " + web.Tuning, nil
			case atomicfile.IsMissing(i.path(web.Tuning)):
				return "allow " + web.Name + " 400 concurrent requests: " + web.Tuning, nil
			}
			return "", nil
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
