package mailtool

import (
	"cmp"
	"strings"
	"unicode"

	"iwx/lib/cli"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/ops/mail/mailcheck"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

type smartHostVerbs struct {
	Set    smartHostSetVerb    `cmd:"" help:"Send all outgoing mail through another server."`
	Show   smartHostShowVerb   `cmd:"" journal:"no" help:"Show the smart host, and test the login."`
	Delete smartHostDeleteVerb `cmd:"" help:"Deliver outgoing mail directly again."`
}

type smartHostSetVerb struct {
	User        string `xor:"login" placeholder:"NAME" help:"Log in with this name, and the password on standard input."`
	NoUser      bool   `xor:"login" help:"Stop logging in."`
	TestAddress string `placeholder:"ADDRESS" complete:"address" help:"Sender and recipient for the test (default: postmaster at a mail domain)."`
	SPF         string `name:"spf" placeholder:"TERMS" help:"What the provider requires in SPF records, such as include:spf.example.net."`
	Fingerprint string `placeholder:"SHA256" help:"Accept only the certificate with this fingerprint, even if it is self-signed; none removes it."`
	Host        string `arg:"" name:"host[:port]" help:"The server; the default port is 587, and 465 or smtps:// means implicit TLS."`
}

// Run tests a smart host, and then routes the mail through it.
func (v *smartHostSetVerb) Run(c *cli.Context, m *mailboxes) error {
	if err := m.checkHasMail(); err != nil {
		return fault.Hint(err, "iwx-mail domain add example.org; if its mailboxes are elsewhere, add --send-only")
	}
	h, err := v.read(c, m.directory.SmartHost)
	if err != nil {
		return err
	}
	if h.User != "" && !mailserver.Has(c, m.Root, mailserver.SASL) {
		return fault.Hint(fault.New(fault.Failed, "Postfix cannot log in: its SASL modules are not installed"), mailserver.InstallHint)
	}
	if err := mailcheck.TrySmartHost(c, h, m.directory); err != nil {
		return fault.Hint(fault.Errorf("%w; nothing changed", err), "%s", fault.HintOf(err))
	}
	return m.setSmartHost(c, h)
}

// read returns the smart host of the arguments. The present one keeps the settings that they do not name.
func (v *smartHostSetVerb) read(c *cli.Context, present *mail.SmartHost) (*mail.SmartHost, error) {
	h, err := mail.ParseSmartHost(v.Host, present)
	if err != nil {
		return nil, err
	}
	if v.NoUser {
		h.User, h.Password = "", ""
	}
	if v.Fingerprint = cmp.Or(v.Fingerprint, h.Fingerprint); v.Fingerprint == "none" {
		v.Fingerprint = ""
	}
	if v.TestAddress != "" {
		if h.TestAddress, err = mail.Parse(v.TestAddress); err != nil {
			return nil, err
		}
	}
	if h.SPF, err = mail.ParseSPF(cmp.Or(v.SPF, h.SPF)); err != nil {
		return nil, err
	}
	if h.Fingerprint, err = mail.ParseFingerprint(v.Fingerprint); err != nil || v.User == "" {
		return h, err
	}
	if h.Password, err = c.ReadSecret("password for " + v.User); err != nil {
		return nil, err
	}
	h.User, h.Password = strings.TrimSpace(v.User), strings.TrimSpace(h.Password)
	if h.User == "" || h.Password == "" || strings.Contains(h.User, ":") || strings.ContainsFunc(h.User+h.Password, unicode.IsControl) {
		return nil, fault.New(fault.Usage, "expected a user name without a colon, and a password of one line")
	}
	return h, nil
}

// setSmartHost saves a smart host or nil, updates the SPF records, and sends the mail that was waiting.
func (m *mailboxes) setSmartHost(c *cli.Context, h *mail.SmartHost) error {
	if err := m.Store.SetSmartHost(c, h); err != nil {
		return err
	}
	if err := m.serve(c); err != nil {
		return err
	}
	updated, elsewhere, terms, err := dnsops.UpdateSPF(c, m.Server, m.directory.SmartHost)
	if updated != nil {
		c.Notef("updated the SPF record of %s", human.JoinAtMost(updated, 10))
	}
	if elsewhere != nil && terms != "" {
		c.Notef("the SPF record of %s must include%s; to test it: iwx-mail check DOMAIN", human.JoinAtMost(elsewhere, 10), terms)
	}
	mailserver.Retry(c, m.Root)
	return err
}

type smartHostShowVerb struct {
	cli.Output
}

// Run shows the smart host without its password, and fails if it would not accept mail.
func (v *smartHostShowVerb) Run(c *cli.Context, m *mailboxes) error {
	h := m.directory.SmartHost
	if h == nil {
		return fault.Hint(fault.New(fault.Failed, "there is no smart host"), "iwx-mail smart-host set smtp.example.net --user NAME")
	}
	type row = *mail.SmartHost
	err := cli.Table[row]{Singular: "smart_host", Columns: []cli.Column[row]{
		{Name: "host", Value: func(h row) any { return h.String() }},
		{Name: "user", Value: func(h row) any { return h.User }, OmitIfEmpty: true},
		{Name: "spf", Value: func(h row) any { return h.SPFTerms() }},
		{Name: "fingerprint", Value: func(h row) any { return h.Fingerprint }, OmitIfEmpty: true},
	}}.Show(c, v.Output, h)
	return cmp.Or(err, fault.WithCode(mailcheck.TrySmartHost(c, h, m.directory), fault.Unhealthy))
}

type smartHostDeleteVerb struct{}

// Run removes the smart host, if there is one.
func (*smartHostDeleteVerb) Run(c *cli.Context, m *mailboxes) error {
	if m.directory.SmartHost == nil {
		return nil
	}
	return m.setSmartHost(c, nil)
}
