// Package snapshot stores snapshots of the files of sites and mailboxes in a repository of restic(1),
// and reads them. No other package runs restic.
//
// The password of the repository is the file with the key of the cluster's CA. Every backup of the
// manager has had this file since the setup, so anybody who can restore the manager can open the
// repository, on any machine:
//
//	age -d -i recovery.key iwx.backup | tar -xv pki/ca.key
//	restic -r REPOSITORY --password-file pki/ca.key snapshots
package snapshot

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/cluster/pki"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// Source returns what a snapshot contains: the paths of those shares and mailboxes that exist, and root, the
// directory that they are below (--root, or /).
func Source(server *local.Server) (root string, paths []string) {
	root = filepath.Join("/", server.Root)
	for _, path := range append(server.Config.Storage.Paths(), mailserver.Mailboxes) {
		if _, err := os.Stat(filepath.Join(root, path)); err == nil {
			paths = append(paths, path)
		}
	}
	return root, paths
}

// LostSites returns the sites whose files are missing on the manager.
func LostSites(ctx context.Context, server *local.Server) ([]*site.Site, error) {
	rows, err := server.Store.Sites(ctx)
	if err != nil {
		return nil, err
	}
	var sites []*site.Site
	for i := range rows {
		if !rows[i].Deleted {
			sites = append(sites, &rows[i].Site)
		}
	}
	return account.Homes{Root: server.Root}.Lost(ctx, sites)
}

// Repository is the repository of a cluster.
type Repository struct {
	Location string // as restic takes it
	settings conf.Backup
	cluster  string
	password string // file
	cache    string
	login    []string // variables of the environment
}

// maxLogin limits the file that backup.environment names, in bytes.
const maxLogin = 64 << 10

// Open returns the repository that the settings name. It does not connect to it.
func Open(ctx context.Context, server *local.Server) (*Repository, error) {
	settings := server.Config.Backup
	if settings.Repository == "" {
		return nil, fault.Hint(fault.New(fault.Failed, "there are no snapshots of files: backup.repository is not set in %s", server.Paths.Config),
			"name a place that is not on this server's disks: iwx.toml(5)")
	}
	r := &Repository{
		Location: settings.Repository, settings: settings, cluster: server.Identity.ClusterName,
		password: pki.Store{Dir: server.PKI}.CAKeyFile(), cache: server.Cache,
	}
	if filepath.IsAbs(r.Location) {
		r.Location = filepath.Join(server.Root, r.Location)
	}
	if settings.Environment != "" {
		text, err := input.ReadFile(ctx, filepath.Join("/", server.Root, settings.Environment), maxLogin)
		if err != nil {
			return nil, fault.Errorf("backup.environment: %w", err)
		}
		for line := range strings.Lines(string(input.Text(text))) {
			if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
				name, value, _ := strings.Cut(strings.TrimPrefix(line, "export "), "=")
				if n := len(value) - 1; n > 0 && value[0] == value[n] && strings.ContainsAny(value[:1], `"'`) { // as in a script
					value = value[1:n]
				}
				r.login = append(r.login, name+"="+value)
			}
		}
	}
	return r, atomicfile.MkdirAll(r.cache, 0o700)
}

// ByHand returns a command of restic for an administrator.
func (r *Repository) ByHand(command string) string {
	return "restic -r " + r.Location + " --password-file " + r.password + " " + command
}

// endLimit is how long restic may take to remove its lock from the repository after an interrupt.
const endLimit = 30 * time.Second

// restic runs restic(1) with args in dir, and passes its standard output to read, unless that is nil. It
// returns the lines of restic's standard error, none after exit code 0. A snapshot that lacks unreadable
// files is no error: the lines name these files.
func (r *Repository) restic(ctx context.Context, dir string, read func(io.Reader) error, args ...string) (*messages, error) {
	cmd := exec.CommandContext(ctx, "restic", append([]string{"--password-file", r.password, "--cache-dir", r.cache}, args...)...)
	// The location can have a login, which customers would read in a command line.
	cmd.Dir, cmd.Env = dir, append(append(os.Environ(), "RESTIC_REPOSITORY="+r.Location), r.login...)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = endLimit
	m := &messages{}
	cmd.Stderr = m
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if errors.Is(err, exec.ErrNotFound) {
		return m, fault.Hint(fault.New(fault.Failed, "restic(1), which stores the files, is not installed here"), "apt-get install restic; or from EPEL: dnf install restic")
	}
	if err != nil {
		return m, err
	}
	var readErr error
	if read != nil {
		readErr = read(bufio.NewReader(out))
	}
	_, _ = io.Copy(io.Discard, out) // until it ends
	err = cmd.Wait()
	switch {
	case ctx.Err() != nil:
		return m, fault.ExplainTimeout(ctx, ctx.Err())
	case err == nil:
		m = &messages{} // nothing is missing: ssh(1) writes the banners of servers there too
	case cmd.ProcessState.ExitCode() != incomplete:
		return m, r.explain(err, m)
	}
	return m, readErr
}

// incomplete is the exit code of restic for a snapshot that lacks files which could not be read.
const incomplete = 3

// explain returns the error for a failed run, with the next command where that is known. restic has had
// exit codes of its own for these errors only since version 0.17.
func (r *Repository) explain(err error, m *messages) error {
	text := m.String()
	has := func(part string) bool { return strings.Contains(text, part) }
	switch {
	case has("already locked"):
		_, who, _ := strings.Cut(text, "already locked")
		who, _, _ = strings.Cut(strings.TrimPrefix(who, " exclusively"), "\n")
		return fault.Hint(fault.New(fault.Busy, "repository %s is locked%s", r.Location, who),
			"try again when that has ended; if that server is gone: %s", r.ByHand("unlock --remove-all"))
	case has("wrong password"):
		return fault.Hint(fault.New(fault.Failed, "repository %s has another password than this cluster's", r.Location), "it is of another cluster: name another in backup.repository of iwx.toml(5)")
	case has("Is there a repository"), has("repository does not exist"):
		return fault.Hint(fault.New(fault.Failed, "there is no repository at %s", r.Location), "see whether its disk is mounted, or its server can be reached: %s", r.ByHand("snapshots"))
	case text == "":
		text = err.Error()
	}
	return fault.Hint(fault.New(fault.Failed, "repository %s: %s", r.Location, text), "see what restic says: %s", r.ByHand("snapshots"))
}

// messages collects the first lines that restic writes to its standard error. It leaves out that files
// have disappeared while they were read, as those of running programs do.
type messages struct {
	rest  []byte // without a newline yet
	lines []string
}

const maxMessages = 10

// Write implements io.Writer.
func (m *messages) Write(data []byte) (int, error) {
	m.rest = append(m.rest, data...)
	for {
		line, rest, found := bytes.Cut(m.rest, []byte("\n"))
		if !found {
			return len(data), nil
		}
		m.add(string(line))
		m.rest = rest
	}
}

// add keeps a line of restic's standard error, unless it is empty, is about a file that has disappeared, or
// there are maxMessages already.
func (m *messages) add(line string) {
	// With --json, versions since 0.17 write their last error as an object too.
	var last struct {
		Type    string `json:"message_type"`
		Message string `json:"message"`
	}
	if json.Unmarshal([]byte(line), &last) == nil && last.Type == "exit_error" {
		for text := range strings.Lines(last.Message) {
			m.add(text)
		}
		return
	}
	text, fatal := strings.CutPrefix(strings.TrimSpace(line), "Fatal: ")
	vanished := !fatal && strings.Contains(text, "no such file or directory")
	if text != "" && !vanished && len(m.lines) < maxMessages {
		m.lines = append(m.lines, text)
	}
}

// String returns the messages, one on each line.
func (m *messages) String() string { return strings.Join(m.lines, "\n") }
