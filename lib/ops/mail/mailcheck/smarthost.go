package mailcheck

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"net/smtp"
	"slices"
	"strings"
	"time"

	"iwx/lib/condition"
	"iwx/lib/mail"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// TrySmartHost connects to a smart host with TLS, logs in and names a sender and a recipient, as Postfix will. It sends no mail.
func TrySmartHost(ctx context.Context, h *mail.SmartHost, d *mail.Directory) error {
	ctx, cancel := fault.WithTimeout(ctx, 20*time.Second, "wait for its reply")
	defer cancel()
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", net.JoinHostPort(h.Host, h.Port))
	if err == nil {
		defer conn.Close()
		defer context.AfterFunc(ctx, func() { conn.Close() })()
		err = trySession(conn, h, testAddresses(h, d))
	}
	if err == nil {
		return nil
	}
	hint := cmp.Or(fault.HintOf(err), "check the name and the port, and whether the hosting provider blocks that port")
	return fault.Hint(fault.Errorf("smart host %s: %w", h, fault.ExplainTimeout(ctx, err)), "%s", hint)
}

// testAddresses returns a few addresses, of which a working smart host takes at least one. Providers may insist on the
// login's own address, or on a domain that they have verified.
func testAddresses(h *mail.SmartHost, d *mail.Directory) []string {
	if h.TestAddress != "" {
		return []string{h.TestAddress}
	}
	list := lists.Map(slices.Concat(d.Domains, d.SendOnly), func(domain string) string { return "postmaster@" + domain })
	if list = list[:min(len(list), 5)]; strings.Contains(h.User, "@") {
		list = append(list, h.User)
	}
	return list
}

func trySession(conn net.Conn, h *mail.SmartHost, addresses []string) error {
	config := mail.ClientTLS(h.Host, h.Fingerprint)
	if h.ImplicitTLS() {
		conn = tls.Client(conn, config)
	}
	client, err := smtp.NewClient(conn, h.Host)
	if err == nil {
		err = client.Hello("[" + netip.MustParseAddrPort(conn.LocalAddr().String()).Addr().String() + "]")
	}
	if err == nil && !h.ImplicitTLS() {
		if offered, _ := client.Extension("STARTTLS"); !offered {
			return fault.Hint(errors.New("it does not offer STARTTLS"), "use the port for submission, usually 587 or 465")
		}
		err = client.StartTLS(config)
	}
	if err != nil {
		return err
	}
	defer client.Quit()
	if err := logIn(client, h); err != nil {
		return err
	}
	var first error
	for _, address := range addresses {
		if err = client.Mail(address); err == nil {
			err = client.Rcpt(addresses[0])
		}
		if _ = client.Reset(); err == nil {
			return nil
		}
		first = cmp.Or(first, fault.Wrap(err, "it refuses mail from and to %s", address))
	}
	hint := "ask its provider why this login may not send"
	if h.User == "" {
		hint = "if it needs a login, add --user NAME"
	}
	return fault.Hint(first, "%s\nif it takes only certain addresses: iwx-mail smart-host set %s --test-address ADDRESS", hint, h)
}

func logIn(client *smtp.Client, h *mail.SmartHost) (err error) {
	_, offered := client.Extension("AUTH")
	switch mechanisms := strings.Fields(strings.ToUpper(offered)); {
	case h.User == "":
		return nil
	case slices.Contains(mechanisms, "PLAIN"):
		err = client.Auth(smtp.PlainAuth("", h.User, h.Password, h.Host))
	case slices.Contains(mechanisms, "LOGIN"):
		err = client.Auth(&loginAuth{h.User, h.Password})
	default:
		return fault.Hint(errors.New("it offers no login with a password"), "use the port for submission, or omit --user")
	}
	return fault.Hint(fault.Wrap(err, "it refuses the login of %s", h.User), "check the name and the password, and set them: iwx-mail smart-host set %s --user NAME", h)
}

// loginAuth is the mechanism LOGIN, with the answers that are still to give. Some large providers offer no other.
type loginAuth []string

func (*loginAuth) Start(*smtp.ServerInfo) (string, []byte, error) { return "LOGIN", nil, nil }

func (a *loginAuth) Next(_ []byte, more bool) (answer []byte, err error) {
	if more && len(*a) > 0 {
		answer, *a = []byte((*a)[0]), (*a)[1:]
	}
	return answer, nil
}

// checkSmartHost tests the connection and the login.
func (d *domainChecker) checkSmartHost(ctx context.Context) {
	if err := TrySmartHost(ctx, d.directory.SmartHost, d.directory); err != nil {
		d.add("smart host", "failed", condition.Failed, fault.Message(err), fault.HintOf(err))
	} else {
		d.add("smart host", "ok", condition.OK, "", "")
	}
}

// checkSmartHostSPF tests whether the domain's SPF record allows the smart host, or Postfix's relayhost. Only its operator
// knows from which addresses it sends, so either its own address passes, or the record has what the operator asks for.
func (d *domainChecker) checkSmartHostSPF(ctx context.Context, hint string) {
	h := d.outgoing.SmartHost
	records, err := d.resolver.txt(ctx, d.domain, "v=spf1")
	if err != nil || len(records) != 1 {
		d.addDNSResult("SPF", err, condition.Failed, "Google and Yahoo require exactly one SPF record", hint)
		return
	}
	terms := strings.Fields(strings.ReplaceAll(strings.ToLower(records[0]), " +", " "))
	if i := slices.IndexFunc(strings.Fields(h.SPF), func(term string) bool { return !slices.Contains(terms, term) }); i >= 0 {
		d.addDNSResult("SPF", nil, condition.Failed, "the SPF record lacks "+strings.Fields(h.SPF)[i]+", which the smart host needs", hint)
		return
	}
	addr, notIP := netip.ParseAddr(h.Host)
	if notIP != nil {
		var addrs []netip.Addr
		addrs, err = d.resolver.addresses(ctx, h.Host)
		addr = append(addrs, netip.IPv4Unspecified())[0]
	}
	detail := ""
	if err == nil {
		detail, err = d.resolver.spfObjection(ctx, d.domain, d.outgoing.HELO, addr)
	}
	if strings.HasPrefix(detail, invalidSPF) {
		d.addDNSResult("SPF", err, condition.Failed, detail, "correct it; a record may cause at most 10 DNS lookups")
	} else if h.SPF != "" || detail == "" {
		d.addDNSResult("SPF", err, condition.OK, "", "")
	} else {
		d.addDNSResult("SPF", err, condition.Unknown, "the SPF record does not allow the smart host's own address, and iwx knows no others",
			"name what its provider requires: iwx-mail smart-host set "+h.Host+" --spf include:NAME")
	}
}
