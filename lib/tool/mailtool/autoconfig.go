package mailtool

import (
	"strings"

	"iwx/lib/cli"
	"iwx/lib/mail"
	"iwx/lib/mail/autoconfig"
	"iwx/lib/sys/fault"
)

type autoconfigVerb struct {
	Domains []string `arg:"" name:"domain" complete:"domain" help:"The mail domains."`
}

// Run publishes the client settings of domains in their sites, and prints the address of each profile for Apple Mail.
func (v *autoconfigVerb) Run(c *cli.Context, m *mailboxes) error {
	var failed fault.List
	for _, text := range v.Domains {
		domain, err := m.domain(text)
		if err == nil {
			err = m.publish(c, domain)
		}
		failed.Add(err)
	}
	return failed.Join()
}

func (m *mailboxes) publish(c *cli.Context, domain string) error {
	var profile string
	var thunderbird, outlook bool
	for _, host := range autoconfig.Names(domain) {
		s, err := m.Store.SiteNamed(c, host)
		if err != nil {
			return err
		}
		if s == nil || s.Deleted || !s.ServesFiles() {
			continue
		}
		files := autoconfig.Files(domain, host, s.PHP != "")
		if err := autoconfig.Install(m.Root, &s.Site, files); err != nil {
			return err
		}
		for name := range files {
			thunderbird = thunderbird || strings.HasSuffix(name, ".xml")
			outlook = outlook || strings.HasSuffix(name, ".php") && s.Certificate != ""
		}
		switch {
		case s.Certificate != "" && !strings.HasPrefix(profile, "https:"):
			profile = "https://" + host
		case profile == "":
			profile = "http://" + host
		}
	}
	if !thunderbird {
		return fault.Hint(fault.New(fault.Failed, "no site in this cluster serves %s or autoconfig.%[1]s", domain),
			"iwx-site add %s --alias autoconfig.%s --alias autodiscover.%[2]s --php --tls auto", mail.Host(domain), domain)
	}
	if !outlook {
		c.Warnf("Outlook can only find the settings on a site for %s or autodiscover.%[1]s with PHP and a certificate", domain)
	}
	return c.Printf("%s/%s\n", profile, autoconfig.Profile(domain))
}
