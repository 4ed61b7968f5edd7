// Package snapshot keeps snapshots of sites, mailboxes and the manager's state in a restic(1) repository. No other
// package runs restic. It works with restic 0.14 and later.
//
// The repository has two passwords. The manager uses its CA key, pki/ca.key. The other is the public half of the
// recovery key, which iwx never shows and no node has. So the recovery key alone opens the repository, and then the
// state backup in it:
//
//	restic -r REPOSITORY --password-command 'age-keygen -y recovery.key' snapshots
//
// Reading takes no lock in the repository, so it works when that is full or read-only. A lock file on the manager
// keeps readers and pruning apart instead.
package snapshot

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster/pki"
	"iwx/lib/local"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/input"
	"iwx/lib/sys/wait"
)

// Repository is the repository of a cluster.
type Repository struct {
	Location string // for messages: without its password
	IsNew    bool   // Prepare has just created it

	location string // as restic takes it
	settings conf.Backup
	root     string   // the directory that the paths in snapshots are below: --root, or /
	cluster  string   // the host name of its snapshots; "" if it is not known yet
	caKey    string   // file; "" on a server that has only the recovery key
	recovery string   // the public half of the recovery key
	cache    string   // directory
	login    []string // environment variables
	lock     *os.File
	version  []int // of restic, once known
}

// Open returns the repository that the settings name. It waits while old snapshots are being removed, but does not
// connect to the repository. The caller closes it.
func Open(ctx context.Context, server *local.Server) (*Repository, error) {
	settings := server.Config.Backup
	if settings.Repository == "" {
		return nil, fault.Hint(fault.New(fault.Failed, "there are no snapshots: backup.repository is not set in %s", server.Paths.Config),
			"set it to a location outside this server; see iwx-backup(7)")
	}
	r := &Repository{
		location: settings.Repository, settings: settings, root: filepath.Join("/", server.Root), cluster: server.Identity.ClusterName,
		caKey: pki.Store{Dir: server.PKI}.CAKeyFile(), recovery: server.Identity.Recovery, cache: server.Cache,
	}
	if filepath.IsAbs(r.location) {
		r.location = filepath.Join(r.root, r.location)
	}
	if settings.Environment != "" {
		settings.Environment = filepath.Join(r.root, settings.Environment)
	}
	return r, r.open(ctx, settings.Environment)
}

// OpenWithKey returns the repository at location for a server that is not set up. recovery is the public half of the
// recovery key, environment a file with the login or "", and cache a temporary directory.
func OpenWithKey(ctx context.Context, location, environment, recovery, cache string) (*Repository, error) {
	r := &Repository{location: location, settings: conf.Default().Backup, recovery: recovery, cache: cache}
	return r, r.open(ctx, environment)
}

func (r *Repository) open(ctx context.Context, environment string) (err error) {
	r.Location = Redact(r.location)
	if environment != "" {
		if err := r.readLogin(ctx, environment); err != nil {
			return err
		}
	}
	if err := atomicfile.MkdirAll(r.cache, 0o700); err != nil {
		return err
	}
	if r.lock, err = flock.Open(filepath.Join(r.cache, "lock")); err != nil {
		return err
	}
	if err = r.await(ctx, flock.TryShare, "wait until old snapshots are removed"); err != nil {
		r.Close()
	}
	return err
}

// Close lets other processes prune the repository.
func (r *Repository) Close() { r.lock.Close() }

// await takes the lock file with try, which is flock.TryShare or flock.TryLock.
func (r *Repository) await(ctx context.Context, try func(*os.File) error, step string) error {
	defer wait.AnnounceIfSlow(ctx, step)()
	return flock.Retry(ctx, 200*time.Millisecond, func() error { return try(r.lock) })
}

// maxLogin limits the file with the login, in bytes.
const maxLogin = 64 << 10

// readLogin reads environment variables from a file, which may be part of a shell script. It may repeat the
// repository's location to add a password, but must not name another one.
func (r *Repository) readLogin(ctx context.Context, file string) error {
	text, err := input.ReadFile(ctx, file, maxLogin)
	if err != nil {
		return fault.Errorf("repository credentials: %w", err)
	}
	for line := range strings.Lines(string(input.Text(text))) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		name, value, _ := strings.Cut(strings.TrimPrefix(line, "export "), "=")
		if n := len(value) - 1; n > 0 && value[0] == value[n] && strings.ContainsAny(value[:1], `"'`) {
			value = value[1:n]
		}
		switch {
		case name != "RESTIC_REPOSITORY":
			r.login = append(r.login, name+"="+value)
		case SamePlace(value, r.location):
			r.location = value
		case value != r.settings.Repository:
			return fault.Hint(fault.New(fault.Usage, "%s sets RESTIC_REPOSITORY to %s, but the repository is %s", file, Redact(value), r.Location),
				"remove that line, and set backup.repository in iwx.toml(5) to the repository that holds your snapshots")
		}
	}
	return nil
}

// environ returns restic's environment. The location and the password go there, since customers can read a command
// line. Variables that would select another repository or password are dropped.
func (r *Repository) environ(withRecoveryKey bool) []string {
	env := slices.DeleteFunc(slices.Concat(os.Environ(), r.login), func(v string) bool {
		return strings.HasPrefix(v, "RESTIC_REPOSITORY") || strings.HasPrefix(v, "RESTIC_PASSWORD") || strings.HasPrefix(v, "RESTIC_KEY_HINT")
	})
	env = append(env, "RESTIC_REPOSITORY="+r.location, "RESTIC_CACHE_DIR="+r.cache, "RESTIC_PROGRESS_FPS=1")
	if withRecoveryKey || r.caKey == "" {
		return append(env, "RESTIC_PASSWORD="+r.recovery)
	}
	hint, _ := os.ReadFile(r.hintFile())
	return append(env, "RESTIC_PASSWORD_FILE="+r.caKey, "RESTIC_KEY_HINT="+string(hint))
}

// SamePlace reports whether two locations differ at most in their logins.
func SamePlace(a, b string) bool {
	userinfo := regexp.MustCompile(`://[^/]*@`)
	return strings.TrimRight(userinfo.ReplaceAllString(a, "://"), "/") == strings.TrimRight(userinfo.ReplaceAllString(b, "://"), "/")
}

// Redact replaces the passwords in the location of a repository, or in a message that quotes one.
func Redact(text string) string {
	text = regexp.MustCompile(`(://[^:/@\s]*:)\S*@`).ReplaceAllString(text, "${1}***@")
	return regexp.MustCompile(`(?i)(,\w*(pass|password|secret|key|token)=)[^,:\s]*`).ReplaceAllString(text, "${1}***") // rclone
}

// ByHand returns a restic command for an administrator.
func (r *Repository) ByHand(command string) string {
	if r.caKey == "" {
		return "restic -r " + r.Location + " --password-command 'age-keygen -y recovery.key' " + command
	}
	return "restic -r " + r.Location + " --password-file " + r.caKey + " " + command
}

// directory returns the path of a repository on a local file system, or "".
func (r *Repository) directory() string {
	if dir := strings.TrimPrefix(r.location, "local:"); filepath.IsAbs(dir) {
		return dir
	}
	return ""
}
