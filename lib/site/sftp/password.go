package sftp

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// The hashes are not in shadow(5), where su(1) and every other PAM service would accept them, with no limit on
// guessing. Instead, two lines in sshd's PAM configuration pass the logins of these users to Login. That also works
// where OpenSSH has no PerSourcePenalties: before version 9.8, and in iwx-sftp@.service.

func (s sshd) pam() string           { return s.at("etc/pam.d/sshd") }
func (s sshd) passwords() string     { return s.at("etc/ssh/iwx-passwords") } // exists while they are allowed
func (s sshd) passwordUsers() string { return filepath.Join(s.passwords(), "users") }
func (s sshd) hashes() string        { return filepath.Join(s.passwords(), "hashes") } // lines of USER:HASH

// pamMark ends the lines of iwx in the PAM configuration.
const pamMark = " # iwx-site-files(7)\n"

// pamText returns sshd's PAM configuration as it is, and as it should be. Both are "" without sshd.
func (s sshd) pamText(allowed bool) (is, want string, err error) {
	if is, err = atomicfile.ReadText(s.pam()); err != nil || is == "" {
		if err == nil && allowed && s.installed() {
			err = fault.New(fault.Failed, "%s is missing, so site users cannot log in with a password", s.pam())
		}
		return "", "", err
	}
	lines := slices.DeleteFunc(slices.Collect(strings.Lines(is)), func(line string) bool { return strings.HasSuffix(line, pamMark) })
	if !allowed {
		return is, strings.Join(lines, ""), nil
	}
	libexec, err := host.LibexecDir()
	program := filepath.Join(libexec, "iwx-sited")
	if s != "" {
		program += " --root " + string(s)
	}
	top := 0
	if strings.HasPrefix(is, "#%PAM") {
		top = 1
	}
	// Other users skip the second line. ignore=ignore is for pam_setcred(3), which runs both lines at every login,
	// also by key.
	lines = slices.Insert(lines, top,
		"auth [success=ignore default=1] pam_listfile.so quiet item=user sense=allow onerr=fail file="+s.passwordUsers()+pamMark,
		"auth [success=done ignore=ignore default=die] pam_exec.so quiet expose_authtok "+program+" --login"+pamMark)
	return is, strings.Join(lines, ""), err
}

// PasswordsAllowed reports whether AllowPasswords and a Put after it are in effect.
func PasswordsAllowed(root string) (bool, error) {
	is, want, err := sshd(root).pamText(true)
	return is == want && atomicfile.Exists(sshd(root).hashes()), err
}

// AllowPasswords allows or forbids logins with the passwords of sites. Call Put afterwards. Repeating it is safe.
func AllowPasswords(root string, allowed bool) error {
	s := sshd(root)
	is, want, err := s.pamText(allowed)
	if err == nil && is != want {
		err = atomicfile.Write(s.pam(), []byte(want), 0o644)
	}
	if !allowed {
		return errors.Join(err, os.RemoveAll(s.passwords()))
	}
	if err != nil {
		return err
	}
	return errors.Join(atomicfile.MkdirAll(filepath.Dir(s.passwords()), 0o755), atomicfile.MkdirAll(s.passwords(), 0o700))
}

// passwordFiles returns the path and the text of each file for the passwords of these sites; none if passwords are
// not allowed.
func (s sshd) passwordFiles(specs []site.Spec) [][2]string {
	if !atomicfile.Exists(s.passwords()) {
		return nil
	}
	byUser := map[string]string{}
	for i := range specs {
		if spec := &specs[i]; hasLogin(spec) && !spec.Deleted && spec.Password != "" {
			byUser[spec.User] = spec.Password
		}
	}
	var users, hashes strings.Builder
	for _, user := range slices.Sorted(maps.Keys(byUser)) {
		fmt.Fprintln(&users, user)
		fmt.Fprintf(&hashes, "%s:%s\n", user, byUser[user])
	}
	return [][2]string{{s.passwordUsers(), users.String()}, {s.hashes(), hashes.String()}}
}

// changedPasswordFiles returns those of passwordFiles that are missing or have another text.
func (s sshd) changedPasswordFiles(specs []site.Spec) [][2]string {
	return slices.DeleteFunc(s.passwordFiles(specs), func(file [2]string) bool {
		text, err := os.ReadFile(file[0])
		return err == nil && string(text) == file[1]
	})
}

func (s sshd) putPasswords(specs []site.Spec) (err error) {
	for _, file := range s.changedPasswordFiles(specs) {
		err = errors.Join(err, atomicfile.Write(file[0], []byte(file[1]), 0o600))
	}
	return err
}
