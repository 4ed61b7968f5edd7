package crontab

import (
	"crypto/sha256"
	"encoding/json"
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

const prefix = "iwx-" // of the names of the files; the user of the site follows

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

// Put writes a file to /etc/cron.d for each site that has a crontab, and removes the other files of iwx
// there. Sites that are suspended or Deleted get none. Repeating it is safe.
func (c Cron) Put(specs []site.Spec) error {
	texts, hasPHP := map[string]string{}, map[string]bool{}
	var errs []error
	for i := range specs {
		if s := &specs[i]; s.Crontab != "" && !s.Suspended && !s.Deleted {
			if texts[prefix+s.User] != "" && (s.PHP == "" || s.Additional && hasPHP[s.User]) {
				continue // the sites of a user share a crontab, which gets the PHP of the first
			}
			hasPHP[s.User] = s.PHP != ""
			text, err := c.render(s)
			texts[prefix+s.User] = text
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
func (c Cron) render(s *site.Spec) (string, error) {
	t, err := Parse("crontab of "+s.Domain, s.Crontab)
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
	set(job.LeaseVar, c.Paths.JobLease)
	for _, v := range localhost.CommandEnv(c.Paths, &s.Site, "/usr/bin:/bin:/usr/sbin:/sbin:/usr/local/bin") {
		set(v[0], v[1])
	}
	variables, commands := map[string]string{}, map[string]bool{}
	for _, line := range t.lines {
		switch l := line.(type) {
		case setting:
			variables[l.name] = l.value
			if l.name == "SHELL" {
				l.name = job.ShellVar
			}
			set(l.name, l.value)
		case Job:
			// The name of a job, which is that of its lock, is a hash of its command. So it stays the same
			// when variables are edited while the job runs. Only a repeated command has the variables in its
			// hash too.
			text := []byte(l.Command)
			if commands[l.Command] {
				text, _ = json.Marshal([]any{l.Command, variables}) // maps are sorted
			}
			commands[l.Command] = true
			set(job.NameVar, fmt.Sprintf("%.8x", sha256.Sum256(text)))
			fmt.Fprintf(&b, "%s %s %s\n", l.Schedule, s.User, l.Command)
		}
	}
	return b.String(), nil
}
