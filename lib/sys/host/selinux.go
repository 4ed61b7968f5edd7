package host

import (
	"os"
	"path/filepath"
	"strings"
)

// InstallPolicy is the command that installs packaging/el/iwx.cil, the module of iwx for the policy of SELinux, and
// gives existing files their labels.
const InstallPolicy = "semodule -X 200 -i /usr/share/selinux/packages/iwx.cil && restorecon -Ri /srv/iwx /srv/iwx-mail /var/lib/iwx"

// SELinux reports whether SELinux enforces its policy, and whether that has the module of iwx. sys is "/" except in
// tests.
func SELinux(sys string) (enforces, module bool) {
	text, _ := os.ReadFile(filepath.Join(sys, "sys/fs/selinux/enforce"))
	for _, store := range []string{"var/lib/selinux", "etc/selinux"} {
		found, _ := filepath.Glob(filepath.Join(sys, store, "*/active/modules/*/iwx"))
		module = module || found != nil
	}
	return strings.TrimSpace(string(text)) == "1", module
}
