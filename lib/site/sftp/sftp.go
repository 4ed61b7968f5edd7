// Package sftp lets the users of sites log in at OpenSSH's sshd(8) with the keys or passwords of their
// sites, and with no key in their homes. Users without a shell get SFTP alone, in the directory of their site alone.
//
// It owns a directory with a file of keys for each user, and a file that sshd_config(5) includes. Both
// are root's: no user can change what sshd trusts.
package sftp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"iwx/lib/site"
	"iwx/lib/site/localhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/process"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// sshd is the SSH server whose files are below a directory, "" for that of this server.
type sshd string

func (s sshd) at(path string) string { return filepath.Join("/", string(s), path) }
func (s sshd) config() string        { return s.at("etc/ssh/sshd_config") }
func (s sshd) included() string      { return s.at("etc/ssh/sshd_config.d/iwx.conf") }
func (s sshd) keys() string          { return s.at("etc/ssh/iwx-keys") }

// Put writes the SSH keys and sshd's settings for the users of sites, and has sshd load them. specs has all
// sites of the server: the keys of other users are removed. A site without Keys needs only its UID. The user of a
// site that is Deleted has no keys but stays confined, so call Put without that site once the user is deleted. If sshd
// refuses or ignores the settings, the reason is returned as a warning, not as an error. Repeating it is safe, also
// after it was killed.
func Put(ctx context.Context, root string, specs []site.Spec) (warning string, err error) {
	s := sshd(root)
	// Write a file of keys for each user, and remove all other files of that directory.
	hasKeys := map[string]bool{}
	for i := range specs {
		spec := &specs[i]
		if !hasLogin(spec) || spec.Deleted {
			continue
		}
		hasKeys[spec.User] = true
		if s.differs(spec) == "" {
			continue
		}
		err := atomicfile.MkdirAll(s.keys(), 0o711)
		if err == nil {
			err = atomicfile.WriteAs(filepath.Join(s.keys(), spec.User), []byte(textOf(spec)), keysMode, 0, int(spec.UID))
		}
		if err != nil {
			return "", err
		}
	}
	entries, err := atomicfile.ReadDir(s.keys())
	if err != nil {
		return "", err
	}
	for _, e := range entries {
		if !hasKeys[e.Name()] {
			if err := os.Remove(filepath.Join(s.keys(), e.Name())); err != nil {
				return "", err
			}
		}
	}

	warning, err = s.configure(ctx, specs)
	if err != nil {
		return "", err
	}
	return warning, s.putPasswords(specs) // last, when their users are confined
}

// configure writes the file that sshd_config includes, and has sshd test and load it.
func (s sshd) configure(ctx context.Context, specs []site.Spec) (warning string, err error) {
	old, err := atomicfile.ReadText(s.included())
	if err != nil {
		return "", err
	}
	text, user, err := s.render(specs)
	if err != nil {
		return "", err
	}
	if old != text {
		if err := s.write(text); err != nil {
			return "", err
		}
	}
	if !s.installed() || len(old)+len(text) == 0 {
		return "", nil
	}
	settings, err := s.settings(ctx, user)
	if err != nil {
		err = errors.Join(err, s.takeBack(ctx, old, text))
	} else if err = s.load(ctx, settings); err == nil {
		err = s.lacks(settings, user, anyLogin(specs))
	}
	if err != nil && ctx.Err() == nil {
		return Warning(err), nil
	}
	return "", ctx.Err()
}

// takeBack restores the old file if sshd would start with it. Otherwise the fault is elsewhere, and the new one stays,
// so that all users are confined once that is repaired.
func (s sshd) takeBack(ctx context.Context, old, text string) error {
	if err := s.write(old); err != nil {
		return err
	}
	if _, err := s.settings(ctx, ""); err != nil {
		return s.write(text)
	}
	return nil
}

// Warning returns an error of Check on one line, with its hint.
func Warning(err error) string {
	text := strings.Join(strings.Fields(fault.Message(err)), " ")
	if hint := fault.HintOf(err); hint != "" {
		text += "; run: " + hint
	}
	return text
}

// hasLogin reports whether the user of a site has or has had a key or a password.
func hasLogin(spec *site.Spec) bool { return spec.Keys != nil }

func anyLogin(specs []site.Spec) bool {
	return slices.ContainsFunc(specs, func(spec site.Spec) bool { return hasLogin(&spec) })
}

// RemoveKeys has sshd admit no user of a site. The users that are left here stay confined.
func RemoveKeys(root string) error {
	return errors.Join(os.RemoveAll(sshd(root).keys()), AllowPasswords(root, false))
}

// Differences returns how sshd's settings and keys for these sites differ from what Put writes. specs has
// all sites of the server.
func Differences(ctx context.Context, root string, specs []site.Spec) (list []site.Drift) {
	s := sshd(root)
	want, user, err := s.render(specs)
	if err != nil {
		return []site.Drift{{Description: Warning(err), NotFixedBySync: true}}
	}
	needsSFTP := anyLogin(specs)
	if want == "" || !needsSFTP && !s.installed() {
		return nil
	}
	if text, err := os.ReadFile(s.included()); err != nil || string(text) != want {
		list = append(list, site.Drift{Description: "the sshd settings for site users were changed: " + s.included()})
	} else if err := s.check(ctx, user, needsSFTP); err != nil {
		list = append(list, site.Drift{Description: Warning(err), NotFixedBySync: true})
	}
	if len(s.changedPasswordFiles(specs)) > 0 {
		list = append(list, site.Drift{Description: "the SFTP passwords were changed: " + s.passwords()})
	}
	for i := range specs {
		if hasLogin(&specs[i]) {
			if what := s.differs(&specs[i]); what != "" {
				list = append(list, site.Drift{Domain: specs[i].Domain, Description: what})
			}
		}
	}
	return list
}

// differs returns a message if the file with the keys of a site is missing or has another content, owner or
// mode than Put gives it, else "".
func (s sshd) differs(spec *site.Spec) string {
	file := filepath.Join(s.keys(), spec.User)
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return "its SSH keys are missing: " + file
	}
	info, failed := os.Lstat(file)
	if err := cmp.Or(err, failed); err != nil {
		return "its SSH keys: " + fault.Message(err)
	}
	owner := info.Sys().(*syscall.Stat_t)
	if string(text) != textOf(spec) || info.Mode() != keysMode || owner.Uid != 0 || owner.Gid != spec.UID {
		return "its SSH keys were changed: " + file
	}
	return ""
}

const keysMode = 0o640

// textOf returns the content of the file with the keys of a site.
func textOf(spec *site.Spec) string { return strings.Join(append(slices.Clone(spec.Keys), ""), "\n") }

// heading begins the included file. Releases that trusted the keys in users' homes wrote another one.
const heading = "# Confines the users of all sites. iwx-site(8) overwrites this file.\n"

// Outdated reports whether the included file is missing, or is from a release that trusted the keys in users' homes.
func Outdated(root string) bool {
	text, _ := atomicfile.ReadText(sshd(root).included())
	return !strings.HasPrefix(text, heading)
}

// render returns the Match blocks of sshd_config(5) for the users of sites, and the name of one user for tests, who has
// a login if anyone does. Both are "" if there are no sites.
func (s sshd) render(specs []site.Spec) (text, user string, err error) {
	names, err := s.userNames(specs)
	if err != nil || len(names) == 0 {
		return "", "", err
	}
	blocks := map[string]string{} // by user
	for _, name := range names {
		blocks[name] = s.blockWithoutLogin()
	}
	user = names[0]

	passwords, start := atomicfile.Exists(s.passwords()), startDirectories(specs)
	seen := map[string]bool{} // A site that is Deleted counts only if its user has no other.
	for i := range specs {
		spec := &specs[i]
		if !hasLogin(spec) || spec.Deleted && seen[spec.User] {
			continue
		}
		user = spec.User
		seen[user] = true
		blocks[user] = s.block(spec, passwords && spec.Password != "", start[user])
	}

	users := lists.Group(names, func(name string) string { return blocks[name] })
	var b strings.Builder
	b.WriteString(heading)
	for _, block := range slices.Sorted(maps.Keys(users)) {
		fmt.Fprintf(&b, "\nMatch User %s\n%s", strings.Join(users[block], ","), block)
	}
	return b.String(), user, nil
}

// userNames returns the users of the sites, sorted and each once. For a site that has only a UID, the name comes from
// passwd(5), which is much faster than reading all sites from the state.
func (s sshd) userNames(specs []site.Spec) ([]string, error) {
	entries, err := host.ReadEntries(s.at("etc/passwd"))
	if err != nil {
		return nil, err
	}
	nameOf := make(map[string]string, len(entries)) // by UID; of two entries, the first counts
	for _, entry := range slices.Backward(entries) {
		if len(entry) > 2 {
			nameOf[entry[2]] = entry[0]
		}
	}
	var names []string
	for i := range specs {
		name := cmp.Or(specs[i].User, nameOf[strconv.Itoa(int(specs[i].UID))])
		if name != "" {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// startDirectories returns the directory in which each user's SFTP sessions begin. That is the home if the first site
// of the user is served from there, as those from cPanel are.
func startDirectories(specs []site.Spec) map[string]string {
	start := map[string]string{}
	for i := range specs {
		if spec := &specs[i]; start[spec.User] == "" || !spec.Additional {
			start[spec.User] = site.RootName
			if strings.HasPrefix(spec.Docroot, site.HomeName+"/") {
				start[spec.User] = site.HomeName
			}
		}
	}
	return start
}

// blockWithoutLogin returns the settings for users to whom iwx has given neither a key nor a password. They only take
// away: the directory of keys has no file for these users, and the administrator's AllowUsers still applies.
func (s sshd) blockWithoutLogin() string {
	return "\tAuthorizedKeysFile " + s.keys() + "/%u\n\tDisableForwarding yes\n"
}

// block returns the settings for a user who has a login. Users without a shell get only SFTP, in a chroot. The settings
// override the administrator's, such as AllowUsers. No key in the home counts, since any page of the site can write there.
func (s sshd) block(spec *site.Spec, password bool, start string) string {
	text, methods := "\tPubkeyAuthentication yes\n\tAllowUsers *\n\tAllowGroups *\n\tAuthorizedKeysFile "+s.keys()+"/%u", ""
	if password {
		methods = "\tAuthenticationMethods publickey password\n\tPasswordAuthentication yes\n"
	}
	if !spec.HasShell() {
		return text + "\n" + cmp.Or(methods, "\tAuthenticationMethods publickey\n") + "\tChrootDirectory " + s.at(path.Dir(spec.Dir)) + "/%u\n" +
			"\tForceCommand internal-sftp -d /" + start + "\n\tDisableForwarding yes\n\tPermitTTY no\n"
	}
	text += "\n" + methods
	if spec.Localhost {
		text += "\tSetEnv " + localhost.Variable + "=" + localhost.Setting(host.At(string(s))) + "\n"
	}
	return text
}

// write writes the included file; "" removes it.
func (s sshd) write(text string) error {
	if text == "" {
		return atomicfile.Remove(s.included())
	}
	return atomicfile.WriteWithDir(s.included(), []byte(text), 0o600)
}

func (s sshd) installed() bool {
	_, missing := exec.LookPath("sshd")
	return missing == nil && atomicfile.Exists(s.config())
}

// Check fails if users of sites could not log in by SFTP. The hint is a command that repairs it.
func Check(ctx context.Context, root string) error { return sshd(root).check(ctx, "", true) }

// check is Check, with a user of a site if there is one.
func (s sshd) check(ctx context.Context, user string, needsSFTP bool) error {
	if !s.installed() {
		return fault.New(fault.Failed, "sshd is not installed, so site users cannot log in with SFTP")
	}
	settings, err := s.settings(ctx, user)
	if err != nil {
		return err
	}
	return s.lacks(settings, user, needsSFTP)
}

// settings has sshd test its configuration, and returns the effective settings for a user, or for root if
// user is "". Each line begins after a newline, also the first.
func (s sshd) settings(ctx context.Context, user string) (string, error) {
	// Debian's sshd needs this directory also for a test, and has it only while it runs.
	if err := os.MkdirAll("/run/sshd", 0o755); err != nil {
		return "", err
	}
	return s.effective(ctx, user)
}

// effective is settings while sshd runs.
func (s sshd) effective(ctx context.Context, user string) (string, error) {
	const limit = 30 * time.Second
	ctx, cancel := fault.WithTimeout(ctx, limit, "sshd -T")
	defer cancel()
	// sshd fails if its configuration has a condition about something that is not given here.
	out, err := command.Combined(ctx, "sshd", "-T", "-f", s.config(), "-C", "host=localhost,addr=127.0.0.1,laddr=127.0.0.1,lport=22,user="+cmp.Or(user, "root"))
	if err != nil {
		return "", fault.Hint(fmt.Errorf("sshd rejects its configuration: %w", err), "sshd -t")
	}
	return "\n" + out, nil
}

// lacks fails if sshd does not read the file of iwx, or needs the subsystem sftp and has none. The hint is a command
// that adds the missing line. settings is the output of sshd -T for user, who is a user of a site. If user is "",
// lacks looks for the Include line in sshd_config instead.
func (s sshd) lacks(settings, user string, needsSFTP bool) error {
	missing := func(line, format string, args ...any) error {
		// Insert the line at the top: further down it could be in a Match block, or come too late.
		return fault.Hint(fault.New(fault.Failed, format, args...), "sed -i '1i %s' %s && systemctl reload sshd", line, s.config())
	}
	reads := strings.Contains(settings, "\nauthorizedkeysfile "+s.keys()+"/")
	if user == "" {
		text, err := os.ReadFile(s.config())
		if err != nil {
			return err
		}
		reads = include().Match(text)
	}
	if !reads {
		return missing("Include "+s.at("etc/ssh/sshd_config.d/*.conf"), "sshd does not read %s, which lets site users log in and confines them", s.included())
	}
	if needsSFTP && !strings.Contains(settings, "\nsubsystem sftp ") {
		// Users of sites have internal-sftp in any case. With it as the subsystem, users without a shell
		// would have SFTP too, and read the whole server.
		program := "internal-sftp"
		for _, path := range []string{"/usr/lib/openssh/sftp-server", "/usr/libexec/openssh/sftp-server", "/usr/lib/ssh/sftp-server"} {
			if _, err := os.Stat(path); err == nil {
				program = path
			}
		}
		return missing("Subsystem sftp "+program, "sshd has no sftp subsystem, which site users need")
	}
	return nil
}

var include = input.Pattern(`(?mi)^\s*include\s.*sshd_config\.d/`)

// pidFileIn returns the path of sshd's pid file, given the output of sshd -T.
func pidFileIn(settings string) string {
	_, rest, _ := strings.Cut(settings, "\npidfile ")
	path, _, _ := strings.Cut(rest, "\n")
	return path
}

// load has a running sshd reload if its included files have changed since it last loaded them, and waits
// until it has. Connections stay open. settings is the output of sshd -T, which names the pid file.
func (s sshd) load(ctx context.Context, settings string) error {
	pidFile := pidFileIn(settings)
	started, err := os.Stat(pidFile) // sshd writes it when it has loaded its configuration
	pid, _ := host.ReadPID(pidFile)
	if found, failed := process.Get(pid); err != nil || failed != nil || found.Name != "sshd" {
		return nil // it does not run, or starts now
	}
	changed, err := os.Stat(filepath.Dir(s.included())) // the file may be gone
	if err != nil || wait.FileOlder(changed.ModTime(), started.ModTime()) {
		return err
	}
	// At SIGHUP, an sshd that got its port from ssh.socket tries to bind it, and exits. A restart keeps the sessions.
	if s == "" && host.SystemdRunning() {
		if activated, _ := systemd.IsActive(ctx, "ssh.socket"); activated {
			return cmp.Or(systemd.Do(ctx, "reset-failed", "ssh.service"), systemd.Do(ctx, "try-restart", "ssh.service")) // the first resets the start limit
		}
	}
	if err := syscall.Kill(pid, syscall.SIGHUP); err != nil {
		return err
	}
	const limit = 30 * time.Second
	ctx, cancel := fault.WithTimeout(ctx, limit, "reloading sshd")
	defer cancel()
	return fault.ExplainTimeout(ctx, wait.Until(ctx, wait.Every(10*time.Millisecond), func() (bool, error) {
		now, err := os.Stat(pidFile)
		return err == nil && !now.ModTime().Equal(started.ModTime()), nil
	}))
}
