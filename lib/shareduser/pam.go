package shareduser

import (
	"errors"
	"io/fs"
	"os"
	"strings"

	"iwx/lib/sys/atomicfile"
)

// followersFile is the list of the users that follow the manager, below /etc.
const followersFile = "security/iwx-followers"

// pamRules begin /etc/pam.d/passwd. For every other user, and without the list, the first rule skips the other two.
const pamRules = `# iwx: a user whose home is on a share gets its password from the cluster's manager; see iwx-storage(7).
password [success=2 ignore=2 default=ignore] pam_listfile.so item=user sense=deny file=/etc/` + followersFile + ` onerr=succeed quiet
password optional pam_echo.so The password of %u can only be changed on the manager of this cluster.
password requisite pam_deny.so
`

// RefusePasswd makes passwd(1) fail for these users on the server below root, where the next round would revert the change.
// Without names, it removes its rules and its list. Repeating it changes nothing.
func RefusePasswd(root string, names []string) error {
	path := etc(root, "pam.d/passwd")
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	own := strings.Replace(string(text), pamRules, "", 1)
	if len(names) == 0 {
		if err := atomicfile.Remove(etc(root, followersFile)); err != nil {
			return err
		}
		return replaceText(path, own)
	}
	if err := replaceText(etc(root, followersFile), Unescape(strings.Join(names, "\n"))+"\n"); err != nil {
		return err
	}
	return replaceText(path, pamRules+own)
}

func replaceText(path, text string) error {
	if present, _ := atomicfile.ReadText(path); present == text {
		return nil
	}
	return atomicfile.WriteWithDir(path, []byte(text), 0o644)
}
