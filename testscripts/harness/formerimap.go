package harness

import (
	"os/exec"
	"path/filepath"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/lib/sys/testenv"
)

const formerConfig = `
base_dir = ROOT/run/dovecot
state_dir = ROOT/run/dovecot
log_path = ROOT/var/log/dovecot.log
protocols = imap
listen = ADDR
ssl = required
ssl_cert = <ROOT/imap.pem
ssl_key = <ROOT/imap.pem
first_valid_uid = 1
mail_location = maildir:ROOT/mail/Maildir
passdb {
  driver = static
  args = password=secret
}
userdb {
  driver = static
  args = uid=dovecot gid=dovecot home=ROOT/mail
}
!include ROOT/own.conf
`

// formerIMAP runs another provider's IMAP server below a root directory, with a self-signed certificate in imap.pem
// and the settings of a file. All users share one mailbox, and have the password "secret".
func formerIMAP(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 3 {
		ts.Fatalf("usage: formerimap ROOT ADDR SETTINGS")
	}
	root := ts.MkAbs(args[0])
	layOut(ts, args, "own.conf", ts.ReadFile(args[2]), "run/dovecot", "var/log", "mail")
	layOut(ts, args, "dovecot.conf", testenv.DovecotConfig(formerConfig))
	pem := filepath.Join(root, "imap.pem")
	ts.Check(ts.Exec("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=former", "-keyout", pem, "-out", pem))
	ts.Check(ts.Exec("chown", "dovecot:dovecot", filepath.Join(root, "mail")))
	service(ts, root, args[1]+":143", exec.Command("dovecot", "-F", "-c", filepath.Join(root, "dovecot.conf")))
}
