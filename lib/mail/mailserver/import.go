package mailserver

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// Source is an account on another mail server.
type Source struct {
	Host, Port     string
	Plain          bool // without TLS
	User, Password string
}

// Import copies what an account on another server has to one of the cluster, with its folders and flags.
// Repeated, it adds what is new there, and deletes nothing here.
func Import(ctx context.Context, root, account string, from Source) error {
	// The password is in a file: everybody can read the arguments of a process.
	dir, err := os.MkdirTemp("", "iwx-mail-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	config := filepath.Join(dir, "dovecot.conf")
	own := (&Applier{Root: root}).places().config()
	text, err := atomicfile.ReadText(own)
	if err != nil {
		return err
	}
	head := ""
	if strings.HasPrefix(text, "dovecot_config_version") { // has to come first
		head = strings.Join(strings.SplitAfterN(text, "\n", 3)[:2], "")
	}
	tls := "imaps"
	if from.Plain {
		tls = "no"
	}
	text = fmt.Sprintf("%s!include %s\n"+
		"imapc_host = %s\nimapc_port = %s\nimapc_ssl = %s\nimapc_user = %s\nimapc_password = %s\n"+
		"ssl_client_ca_file = %s\nmail_prefetch_count = 20\n",
		head, own, from.Host, from.Port, tls, quote(from.User, head != ""), quote(from.Password, head != ""), host.FamilyOf("").Authorities)
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		return err
	}
	_, err = command.Output(ctx, "doveadm", "-c", config, "sync", "-1", "-R", "-u", account, "imapc:")
	if err == nil {
		return nil
	}
	if strings.Contains(err.Error(), "AUTHENTICATIONFAILED") {
		return fault.New(fault.Failed, "%s: Authentication failed for user %s", from.Host, from.User)
	}
	// The first error is the cause. A trace of the program may follow.
	if _, reason, found := strings.Cut(err.Error(), "Error: "); found {
		reason, _, _ = strings.Cut(reason, "\n")
		err = fault.New(fault.Failed, "cannot copy mail from %s: %s", from.Host, reason)
	}
	return fault.Hint(err, "the server is the one that mail programs have for incoming mail")
}

// quote returns a value for dovecot.conf that can have any character but a line break. Dovecot 2.4 replaces %{user}
// and others in it, and 2.3 nothing.
func quote(text string, v24 bool) string {
	if v24 {
		text = strings.ReplaceAll(text, "%{", "%%{")
	}
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(text) + `"`
}
