package mailserver

import (
	"context"
	"os/exec"
	"strings"

	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// smtpTable is the table of nftables, nft(8), that closes SMTP to the programs of sites. They can then send mail by
// sendmail(1) only, which has a limit.
const smtpTable = "inet iwx-mail"

// isClosed reports whether SMTP is closed to the users with these ids, "20000-29999", and to nobody else; "" is for none.
func isClosed(ctx context.Context, uids string) bool {
	if uids == "" {
		out, err := command.Output(ctx, "nft", "list", "tables")
		return err != nil || !strings.Contains(out+"\n", "table "+smtpTable+"\n")
	}
	out, err := command.Output(ctx, "nft", "--numeric", "list", "table "+smtpTable)
	return err == nil && strings.Contains(out, "skuid "+uids+" ")
}

// closeSMTP closes the ports for SMTP to these users, instead of former ones.
func closeSMTP(ctx context.Context, uids string) error {
	if isClosed(ctx, uids) {
		return nil
	}
	if _, err := exec.LookPath("nft"); err != nil {
		return fault.Hint(fault.New(fault.Failed, "mail.sendmail_only needs nft, which is not installed"), "on the manager, for all servers: iwx-queue run -- %s", host.FamilyOf("").InstallPackages("nftables"))
	}
	rules := "add table " + smtpTable + "; delete table " + smtpTable
	if uids != "" {
		rules += "; add table " + smtpTable + "; add chain " + smtpTable + " output { type filter hook output priority filter; }; " +
			"add rule " + smtpTable + " output meta skuid " + uids + " tcp dport { 25, 465, 587 } reject with tcp reset"
	}
	_, err := command.Output(ctx, "nft", rules)
	return err
}
