package mailserver

import (
	"context"
	"errors"
	"os/exec"

	"iwx/lib/converge/firewall"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// smtpTable is the table of nftables, nft(8), that closes SMTP to the programs of sites. They can then send mail by
// sendmail(1) only, which has a limit.
const smtpTable = firewall.Sendmail

// smtpChains returns the rules for the users with these ids, "20000-29999"; "" is for none.
func smtpChains(uids string) string {
	if uids == "" {
		return ""
	}
	return firewall.Chain("filter", "output", 0, "meta skuid "+uids+" tcp dport { 25, 465, 587 } reject with tcp reset\n")
}

// isClosed reports whether SMTP is closed to these users, and to nobody else.
func isClosed(uids string) bool { return smtpTable.Has(smtpChains(uids)) }

// closeSMTP closes the ports for SMTP to these users, instead of former ones.
func closeSMTP(ctx context.Context, uids string) error {
	err := smtpTable.Put(ctx, smtpChains(uids))
	if errors.Is(err, exec.ErrNotFound) {
		return fault.Hint(fault.New(fault.Failed, "mail.sendmail_only requires nft, which is not installed"), "on the manager, for all servers: iwx-queue run -- %s", host.FamilyOf("").InstallPackages("nftables"))
	}
	return err
}
