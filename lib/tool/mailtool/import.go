package mailtool

import (
	"cmp"
	"fmt"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/mail/mailimport"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

type importVerb struct {
	User        string `placeholder:"NAME" help:"User name on the other server (default: the address)."`
	StartTLS    bool   `name:"starttls" help:"Connect to port 143 and use STARTTLS."`
	Fingerprint string `placeholder:"SHA256" help:"Accept only the certificate with this fingerprint, even if it is self-signed."`
	Address     string `arg:"" complete:"account" help:"The account to import into."`
	Source      string `arg:"" complete:"file" help:"An IMAP server, such as imap.example.net, or the path of a Maildir or mdbox."`
}

// Run copies the mail that an account lacks from another server or a directory.
func (v *importVerb) Run(c *cli.Context, m *mailboxes) error {
	a, err := m.account(v.Address)
	if err != nil {
		return err
	}
	source, err := v.source(c, a.Name)
	if err != nil {
		return err
	}
	done, progress := c.AnnounceIfSlow("copying mail from "+source.String()), c.Progress()
	result, err := mailimport.Run(c, m.Root, a.Name, source, func(copied, total int) {
		if copied%20 == 0 {
			progress.Show(fmt.Sprintf("%d of %d messages", copied, total))
		}
	})
	progress.Clear()
	done()
	if err == nil || result.Copied > 0 {
		c.Notef("copied %s to %s; %d already there", human.Count(result.Copied, "message", "messages"), a.Name, result.Present)
	}
	if result.Deleted > 0 {
		c.Notef("skipped %s deleted here after an earlier import; to copy those too, remove %s", human.Count(result.Deleted, "message", "messages"), result.Ledger)
	}
	if result.Shared != nil {
		c.Warnf("skipped shared folders: %s", human.JoinAtMost(result.Shared, 5))
	}
	return cmp.Or(err, result.Problems.Join())
}

// source returns where the mail comes from. For a server, it reads the password.
func (v *importVerb) source(c *cli.Context, account string) (mailimport.Source, error) {
	if strings.HasPrefix(v.Source, "/") || strings.HasPrefix(v.Source, ".") {
		if v.User+v.Fingerprint != "" || v.StartTLS {
			return nil, fault.New(fault.Usage, "--user, --starttls and --fingerprint only apply to a server, but %s is a path", v.Source)
		}
		return mailimport.FindDirectory(v.Source)
	}
	server, err := mailimport.ParseServer(v.Source, v.StartTLS, v.Fingerprint)
	if err != nil {
		return nil, err
	}
	server.User = cmp.Or(v.User, account)
	if server.Password, err = c.ReadSecret(fmt.Sprintf("password for %s at %s", server.User, server)); err != nil {
		return nil, err
	}
	if server.Password == "" {
		return nil, fault.New(fault.Usage, "the password is empty")
	}
	return server, nil
}
