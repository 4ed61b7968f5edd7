package crontab

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/site"
	"iwx/lib/site/job"
	"iwx/lib/site/localhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/process"
)

// Cron is cron(8) on a server. It reads the files in /etc/cron.d.
type Cron struct {
	Paths host.Paths
	Shell string // path of iwx-job(8)
}

const prefix = "iwx-" // of the names of the files; Source.ID follows

func (c Cron) dir() string { return filepath.Join("/", c.Paths.Root, "etc/cron.d") }

// Runs reports whether the daemon runs.
func (c Cron) Runs() bool {
	pid, err := host.ReadPID(filepath.Join("/", c.Paths.Root, "run/crond.pid"))
	if err != nil {
		return false
	}
	p, err := process.Get(pid)
	return err == nil && (p.Name == "cron" || p.Name == "crond")
}

// Put writes a file to /etc/cron.d for each crontab of the sites, and removes the other files of iwx
// there. Sites that are suspended or Deleted get none, nor do held crontabs. Repeating it is safe.
func (c Cron) Put(specs []site.Spec) error {
	texts, hasPHP := map[string]string{}, map[string]bool{}
	var errs []error
	for i := range specs {
		for _, s := range Of(&specs[i].Site) {
			name := prefix + s.ID()
			// A shared crontab gets the PHP of the user's first site.
			if s.Suspended || s.IsHeld() || specs[i].Deleted || texts[name] != "" && (s.PHP == "" || s.Additional && hasPHP[name]) {
				continue
			}
			text, err := c.render(s)
			texts[name], hasPHP[name] = text, s.PHP != ""
			errs = append(errs, err)
		}
	}
	entries, err := os.ReadDir(c.dir())
	if errors.Is(err, os.ErrNotExist) && len(texts) == 0 {
		return nil
	}
	errs = append(errs, err)
	before, err := os.Stat(c.dir())
	errs = append(errs, err)
	changed := false
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), prefix) && texts[e.Name()] == "" {
			changed = true
			errs = append(errs, os.Remove(filepath.Join(c.dir(), e.Name())))
		}
	}
	for name, text := range texts {
		path := filepath.Join(c.dir(), name)
		if content, err := os.ReadFile(path); text == "" || err == nil && string(content) == text {
			continue
		}
		changed = true
		errs = append(errs, atomicfile.Write(path, []byte(text), 0o600))
	}
	if changed && before != nil {
		// cron reads the directory again if its modification time has changed, but compares whole seconds.
		// It may have read it in this second already, so set the time to the next one.
		second := before.ModTime().Unix()
		if after, err := os.Stat(c.dir()); err == nil {
			second = max(second, after.ModTime().Unix())
		}
		later := time.Unix(second+1, 0)
		errs = append(errs, os.Chtimes(c.dir(), later, later))
	}
	return errors.Join(errs...)
}

// render returns the crontab of a site in the form of /etc/cron.d, where each job names its user. It sets
// SHELL to iwx-job(8), which runs a job on one server only, and passes the lease, the real shell and the
// job's name in variables.
func (c Cron) render(s Source) (string, error) {
	t, err := s.Parse()
	if err != nil {
		return "", err
	}
	var b strings.Builder
	fmt.Fprintf(&b, "# The jobs of site %s. iwx-queued(8) writes this file on the server that runs them.\n", s.Domain)
	set := func(name, value string) {
		quote := `"`
		if strings.Contains(value, quote) {
			quote = "'"
		}
		fmt.Fprintf(&b, "%s=%s%s%s\n", name, quote, value, quote)
	}
	set("SHELL", c.Shell)
	lease := c.Paths.JobLease
	if s.ManagerOnly {
		lease = c.Paths.ManagerLease
	}
	set(job.LeaseVar, lease)
	set(job.LogVar, s.Log(c.Paths.Root))
	if s.Own {
		set(markVar, s.ID())
	}
	for _, v := range localhost.CommandEnv(c.Paths, s.Site, "/usr/bin:/bin:/usr/sbin:/sbin:/usr/local/bin") {
		set(v[0], v[1])
	}
	for _, line := range t.lines {
		switch l := line.(type) {
		case setting:
			if l.name == "SHELL" {
				l.name = job.ShellVar
			}
			set(l.name, l.value)
		case Job:
			set(job.NameVar, l.Name)
			set(job.OverlapVar, map[bool]string{true: "yes", false: "no"}[l.Overlap])
			fmt.Fprintf(&b, "%s %s %s\n", l.Schedule, s.User, l.Command)
		}
	}
	return b.String(), nil
}
