package mailserver

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// setAside is the directory in Mailboxes for those of former owners. No domain can have this name.
const setAside = ".former"

// home returns the directory of an account below a root directory.
func home(root, account string) string { return filepath.Join("/", root, Mailbox(account)) }

// makeDirs creates missing directories, in this order, for the user that owns all mail.
func makeDirs(ctx context.Context, dirs ...string) error {
	owner, err := host.LookupUser(ctx, "mail")
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		if err := atomicfile.MkdirAll(dir, 0o700); err != nil {
			return err
		}
		if err := os.Lchown(dir, int(owner.UID), int(owner.GID)); err != nil {
			return err
		}
	}
	return nil
}

// MakeHome creates the directory of an account if it is missing, and returns it.
func MakeHome(ctx context.Context, root, account string) (string, error) {
	dir := home(root, account)
	return dir, makeDirs(ctx, filepath.Dir(dir), dir)
}

// SetAside moves away what a former owner of an address has left: mail, filters and the vacation reply. It returns
// the new place, or "" if there was nothing.
func SetAside(root, account string, now time.Time) (string, error) {
	from := home(root, account)
	if atomicfile.IsMissing(from) {
		return "", nil
	}
	dir := filepath.Join("/", root, Mailboxes, setAside)
	if err := atomicfile.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	name := filepath.Join(dir, account+now.UTC().Format("_2006-01-02"))
	for n, to := 2, name; ; n, to = n+1, fmt.Sprintf("%s_%d", name, n) {
		if _, err := os.Lstat(to); err != nil {
			if err := os.Rename(from, to); err != nil {
				return "", err
			}
			return to, errors.Join(atomicfile.SyncDir(dir), atomicfile.SyncDir(filepath.Dir(from)))
		}
	}
}

// MoveMailbox gives an account's mailbox another name, and leaves a link under the old one. Both names work until
// the caller has renamed the account and called finish. If that never happens, MoveMailbox can be repeated.
// former is the result of SetAside for the new name.
func MoveMailbox(ctx context.Context, root, account, name string, now time.Time) (former string, finish func() error, err error) {
	from, to := home(root, account), home(root, name)
	link := filepath.Join("..", filepath.Base(filepath.Dir(to)), filepath.Base(to))
	finish = func() error { return atomicfile.Remove(from) }
	if target, _ := os.Readlink(from); target == link {
		return "", finish, nil
	}
	if former, err = SetAside(root, name, now); err != nil {
		return "", nil, err
	}
	if err := makeDirs(ctx, filepath.Dir(from), from, filepath.Dir(to)); err != nil {
		return former, nil, err
	}
	// In one step: if the old name were missing for a moment, a delivery would create a second mailbox there.
	if err := os.Symlink(link, to); err != nil {
		return former, nil, err
	}
	if err := unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, unix.RENAME_EXCHANGE); err != nil {
		return former, nil, errors.Join(fmt.Errorf("move %s to %s: %w", from, to, err), os.Remove(to))
	}
	return former, finish, errors.Join(atomicfile.SyncDir(filepath.Dir(from)), atomicfile.SyncDir(filepath.Dir(to)))
}

// quotaWait is how long Dovecot gets to notice a new quota. It looks at the file of accounts once a second.
const quotaWait = 10 * time.Second

// AwaitQuota waits until Dovecot applies a quota to an account, in bytes or 0 for none.
func AwaitQuota(ctx context.Context, root, account string, quota int64) error {
	if atomicfile.IsMissing(filepath.Join(home(root, account), "Maildir")) {
		return nil // It cannot be full, and doveadm would create it.
	}
	return wait.Retry(ctx, quotaWait, wait.Every(100*time.Millisecond), func(ctx context.Context) error {
		limit, err := quotaKiB(ctx, root, account)
		if err != nil {
			return err
		}
		if limit != (quota+1023)>>10 {
			return errors.New("the mail server still has the old quota")
		}
		return nil
	})
}

// quotaKiB returns the quota that Dovecot has for an account, rounded up, or 0 if there is none.
func quotaKiB(ctx context.Context, root, account string) (int64, error) {
	out, err := command.Output(ctx, "doveadm", "-c", Config(root), "-f", "tab", "quota", "get", "-u", account)
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(out)) {
		// The columns are quota name, type, value and limit.
		if cells := strings.Split(line, "\t"); len(cells) > 3 && cells[1] == "STORAGE" && cells[3] != "-" {
			return strconv.ParseInt(cells[3], 10, 64)
		}
	}
	return 0, nil
}

// Usage returns the bytes that accounts use, as their quota counts them. An account that Dovecot has no figure for
// is missing from the result, and the error says why.
func Usage(ctx context.Context, root string, accounts []string) (map[string]int64, error) {
	used := map[string]int64{}
	accounts = slices.DeleteFunc(slices.Clone(accounts), func(account string) bool {
		_, err := os.Stat(filepath.Join(home(root, account), "Maildir"))
		if errors.Is(err, fs.ErrNotExist) { // doveadm would create it
			used[account] = 0
		}
		return errors.Is(err, fs.ErrNotExist)
	})
	if len(accounts) == 0 {
		return used, nil
	}
	cmd := command.New(ctx, "doveadm", "-c", Config(root), "-f", "tab", "quota", "get", "-F", "-")
	cmd.Stdin = strings.NewReader(strings.Join(accounts, "\n") + "\n")
	out, err := command.Capture(cmd)
	for line := range strings.Lines(string(out)) {
		// The columns are account, quota name, type and value.
		if cells := strings.Split(line, "\t"); len(cells) > 3 && cells[2] == "STORAGE" {
			if kib, err := strconv.ParseInt(cells[3], 10, 64); err == nil {
				used[cells[0]] = kib << 10
			}
		}
	}
	return used, fault.WithStderr(err)
}

// Config returns the path of dovecot.conf below a root directory.
func Config(root string) string { return filepath.Join("/", PlacesAt(root).config()) }

// Schemes returns the password schemes that the installed Dovecot can check.
func Schemes(ctx context.Context, root string) ([]string, error) {
	out, err := command.Output(ctx, "doveadm", "-c", Config(root), "pw", "-l")
	return strings.Fields(out), err
}
