package pushes

import (
	"context"
	"maps"
	"path"
	"slices"
	"strings"

	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/filelint"
	"iwx/lib/queue/install"
	"iwx/lib/queue/lint"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// A pushed cron job runs on every server. That is right for a package's housekeeping, but an application's job would send
// its mail or its invoices several times.

// checkJobs notes the cron files of the push whose jobs would run on every server. It is a serious mistake only for a file
// that was never pushed, so that a script can keep updating one that the operator has accepted.
func (d *Draft) checkJobs(ctx context.Context) error {
	files := install.Files{}
	shells := map[string]string{} // by path
	var leased []string
	for _, version := range d.changed() {
		if slices.ContainsFunc(d.pushedRows(version.Path), func(row baseline.Row) bool { return row.HasContentOf(&version) }) {
			continue
		}
		item := version
		if item.Kind == queue.ItemFile {
			item.Content = d.contents[string(version.Content)]
		}
		jobs := filelint.CronJobs(item)
		if jobs.Everywhere {
			files[item.Path] = version
			shells[item.Path] = jobs.Shell
		}
		if jobs.NeedsServer {
			err := fault.New(fault.Failed, "nothing was pushed, since iwx-job would skip jobs in %s "+
				"that are for @reboot, the manager or the system's periodic scripts", queue.Quote(item.Path))
			return fault.Hint(err, "move those jobs above the line with SHELL")
		}
		d.checkRootJobs(item.Path, jobs.LeasedRoot)
		if jobs.Leased {
			leased = append(leased, item.Path)
		}
	}
	if err := d.checkLeasedJobs(leased); err != nil || len(files) == 0 {
		return err
	}
	packaged := install.Node{Paths: d.Server.Paths}.Packaged(ctx, files)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		// Administrators add their own jobs to /etc/crontab, but only adjust those in a package's other files.
		if _, isInPackage := packaged[name]; isInPackage && name != "/etc/crontab" {
			continue
		}
		d.noteJobs(name, jobsFinding(name, shells[name]))
	}
	return nil
}

// noteJobs adds a finding about a cron file.
func (d *Draft) noteJobs(name string, finding lint.Finding) {
	if slices.ContainsFunc(d.pushedRows(name), baseline.Row.Exists) {
		d.cautions = append(d.cautions, finding)
	} else {
		d.mistakes = append(d.mistakes, finding)
	}
}

// checkRootJobs notes a leased job of root that uses a share or MariaDB. On a node, root is nobody on the shares, and
// its database client reaches only the standby's replica.
func (d *Draft) checkRootJobs(name string, commands []string) {
	for _, command := range commands {
		word := d.privilegedWord(command)
		if word == "" {
			continue
		}
		d.noteJobs(name, lint.Finding{
			Name:   "cron",
			Detail: "a job in " + queue.Quote(name) + " uses " + word + " as root, but root on a node has no access to that",
			Remedy: "run it as the application's user, or only on the manager; see YOUR OWN JOBS in iwx-cron(7)",
		})
		return
	}
}

// privilegedWord returns the first word of root's command that needs the manager, or "". It stops where the command
// switches to another user.
func (d *Draft) privilegedWord(command string) string {
	isSeparator := func(r rune) bool { return strings.ContainsRune(" \"'`;&|<>()=", r) }
	for word := range strings.FieldsFuncSeq(command, isSeparator) {
		if slices.Contains([]string{"su", "sudo", "runuser"}, path.Base(word)) {
			return ""
		}
		if d.needsManager(word) {
			return word
		}
	}
	return ""
}

// needsManager reports whether a word of a command names a shared file or a client of MariaDB.
func (d *Draft) needsManager(word string) bool {
	config := d.Server.Config
	clients := []string{"mysql", "mysqldump", "mysqlcheck", "mariadb", "mariadb-dump", "mariadb-check"}
	if config.Database.Localhost && slices.Contains(clients, strings.TrimPrefix(word, "/usr/bin/")) {
		return true
	}
	isShared := func(share string) bool { return host.Within(word, share) }
	return config.Storage.Enabled && slices.ContainsFunc(config.Storage.Paths(), isShared)
}

// pushedRows returns the versions that earlier pushes have given some nodes at a path, and that were not withdrawn.
func (d *Draft) pushedRows(name string) []baseline.Row {
	return lists.Filter(d.rows[name], func(row baseline.Row) bool { return !row.Entry.IsWithdrawn(baseline.End) })
}

// checkLeasedJobs fails if the lease could move to a server that does not run the jobs of these files.
func (d *Draft) checkLeasedJobs(files []string) error {
	if files == nil || !d.Revision.IsOneOff {
		return nil
	}
	err := fault.New(fault.Failed, "nothing was pushed, since any server may have to run the jobs of %s",
		tracked.QuoteAll(files))
	return fault.Hint(err, "push to all nodes: omit --node, --exclude and --no-baseline")
}

// jobsFinding describes a file whose jobs would run on every server. ownShell is the SHELL that it sets for them, if any.
func jobsFinding(name, ownShell string) lint.Finding {
	shell := "SHELL=/usr/libexec/iwx/iwx-job"
	if dir, err := host.LibexecDir(); err == nil {
		shell = "SHELL=" + path.Join(dir, "iwx-job")
	}
	remedy := "to run them once per cluster, put this line above them: " + shell
	if ownShell != "" {
		remedy = "to run them once per cluster, change SHELL=" + ownShell + " to IWX_SHELL=" + ownShell +
			", and put this line above them: " + shell
	}
	if !filelint.IsCrontab(name) {
		remedy = "to run it once per cluster, start it from a file in /etc/cron.d instead, below this line: " + shell
	}
	return lint.Finding{
		Name:   "cron",
		Detail: "the cron jobs of " + queue.Quote(name) + " would run on every server",
		Remedy: remedy + "\nif every server should run them, add --yes",
	}
}
