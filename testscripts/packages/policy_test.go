package packages_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/sys/testenv"
)

// accesses are what programs do because iwx configures them so, and what the policy of Enterprise Linux 9 does not
// allow: domain, type, class and permissions.
const accesses = `
httpd_t nfs_t dir add_name create getattr open read remove_name rename reparent rmdir search setattr write
httpd_t nfs_t file append create execute execute_no_trans getattr link lock map open read rename setattr unlink write
httpd_t httpd_sys_rw_content_t file execute execute_no_trans map
httpd_t nfs_t lnk_file create getattr read rename unlink
httpd_t httpd_t process setrlimit
unconfined_service_t httpd_t process transition
httpd_t unconfined_service_t unix_stream_socket accept connectto
httpd_t unconfined_service_t fifo_file open write
init_t haproxy_t process2 nnp_transition
haproxy_t smtp_port_t tcp_socket name_bind name_connect
haproxy_t node_t tcp_socket node_bind
dovecot_t dovecot_etc_t file execute execute_no_trans
dovecot_t dovecot_deliver_exec_t file execute execute_no_trans getattr map open read
dovecot_t postfix_spool_t sock_file getattr write
dovecot_t unconfined_service_t unix_stream_socket connectto
dovecot_auth_t reserved_port_t tcp_socket name_connect
postfix_smtpd_t postfix_spool_t sock_file write
postfix_smtpd_t unconfined_service_t unix_stream_socket connectto
postfix_smtpd_t dovecot_etc_t dir search
postfix_smtpd_t dovecot_etc_t file getattr open read
`

// TestPolicy compiles the module for SELinux with a policy that allows nothing, and with a rule against each of the
// accesses: secilc reports those that the module allows.
func TestPolicy(t *testing.T) {
	testenv.Need(t, "secilc")
	know(t)
	compile := []string{"-o", "/dev/null", "-f", "/dev/null", "testscripts/packages/testdata/policy.cil", "packaging/el/iwx.cil"}
	run(t, "secilc", compile...)

	var rules []string
	for line := range strings.Lines(strings.TrimSpace(accesses)) {
		f := strings.Fields(line)
		for _, permission := range f[3:] {
			rules = append(rules, fmt.Sprintf("(neverallow %s %s (%s (%s)))", f[0], f[1], f[2], permission))
		}
	}
	file := filepath.Join(t.TempDir(), "rules.cil")
	if err := os.WriteFile(file, []byte(strings.Join(rules, "\n")), 0o644); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("secilc", append(compile, file)...)
	cmd.Dir = root
	out, _ := cmd.CombinedOutput()
	for i, rule := range rules {
		if !strings.Contains(string(out), fmt.Sprintf("%s:%d\n", file, i+1)) {
			t.Errorf("the module lacks an access: %s", rule)
		}
	}
	if t.Failed() {
		t.Logf("secilc: %s", out)
	}
}
