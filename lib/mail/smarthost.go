package mail

import (
	"cmp"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"strings"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// SmartHost is the server through which all mail leaves the cluster. It is always reached with TLS.
type SmartHost struct {
	Host        string `json:"host"`                   // a name or an IP address
	Port        string `json:"port"`                   // see ImplicitTLS
	SMTPS       bool   `json:"smtps,omitempty"`        // implicit TLS on another port than 465
	TestAddress string `json:"test_address,omitempty"` // the sender and recipient of tests; "" for the default
	User        string `json:"user,omitempty"`         // "" for a server that needs no login
	Password    string `json:"password,omitempty"`
	Fingerprint string `json:"fingerprint,omitempty"` // see ParseFingerprint
	SPF         string `json:"spf,omitempty"`         // the mechanisms that its operator asks for; "" if they are not known
}

// ParseSmartHost reads "HOST[:PORT]", also in Postfix's form "[HOST]:PORT" or after smtp:// or smtps://. If that is the
// host of present, which may be nil, the result has all its settings that the text does not give.
func ParseSmartHost(text string, present *SmartHost) (*SmartHost, error) {
	scheme, rest, found := strings.Cut(strings.TrimSpace(text), "://")
	if !found {
		scheme, rest = "smtp", scheme
	}
	if name, port, found := strings.Cut(strings.TrimPrefix(rest, "["), "]"); found && !strings.Contains(name, ":") {
		rest = name + port
	}
	usual := map[string]string{"smtp": "587", "smtps": "465"}[scheme]
	u, err := url.Parse("//" + rest)
	if err != nil || usual == "" || u.User != nil || strings.TrimSuffix(rest, "/") != u.Host {
		return nil, fault.Hint(fault.New(fault.Usage, "the smart host is not a host name with an optional port"), "use smtp.example.net:587, and give the login with --user")
	}
	h := &SmartHost{Host: u.Hostname(), Port: cmp.Or(u.Port(), usual)}
	if _, err := input.Number(h.Port, 1, 65535); err != nil {
		return nil, fault.New(fault.Usage, "port %s is not between 1 and 65535", h.Port)
	}
	if _, notIP := netip.ParseAddr(h.Host); notIP != nil {
		h.Host, err = site.ParseDomain(h.Host)
	}
	if h.SMTPS = scheme == "smtps" && h.Port != usual; present == nil || present.Host != h.Host {
		return h, err
	}
	kept := *present
	if found || u.Port() != "" && h.Port != kept.Port {
		kept.Port, kept.SMTPS = h.Port, h.SMTPS
	}
	return &kept, err
}

// String returns the host and port, with the scheme if the port does not imply it.
func (h *SmartHost) String() string {
	return map[bool]string{true: "smtps://"}[h.SMTPS] + net.JoinHostPort(h.Host, h.Port)
}

// ImplicitTLS reports whether a connection begins with TLS: RFC 8314.
func (h *SmartHost) ImplicitTLS() bool { return h.SMTPS || h.Port == "465" }

// SPFTerms returns the mechanisms with which an SPF record allows the smart host. Unless its operator has named them,
// it is assumed to send from the addresses at which it receives.
func (h *SmartHost) SPFTerms() []string {
	switch addr, err := netip.ParseAddr(h.Host); {
	case h.SPF != "":
		return strings.Fields(h.SPF)
	case err != nil:
		return []string{"a:" + h.Host}
	case addr.Is4():
		return []string{"ip4:" + h.Host}
	}
	return []string{"ip6:" + h.Host}
}

var spfMechanism = input.Pattern(`^(include|a|mx|ip4|ip6):[a-z0-9_.:/-]{1,253}$`)

// ParseSPF reads what a provider wants in its customers' SPF records: mechanisms, or a whole record.
func ParseSPF(text string) (string, error) {
	var terms []string
	for term := range strings.FieldsSeq(strings.ToLower(strings.Trim(text, `" `))) {
		switch term = strings.TrimPrefix(term, "+"); {
		case spfMechanism().MatchString(term) && len(terms) < 10:
			terms = append(terms, term)
		case term != "v=spf1" && term != "mx" && term != "a" && strings.TrimLeft(term, "~-?") != "all":
			return "", fault.Hint(fault.New(fault.Usage, "--spf %.100q: expected up to 10 SPF mechanisms", term), "use the form include:spf.example.net")
		}
	}
	return strings.Join(terms, " "), nil
}

// ParseFingerprint returns the SHA-256 fingerprint of another server's certificate in plain hexadecimal; "" stays "".
func ParseFingerprint(text string) (string, error) {
	// openssl x509 -fingerprint -sha256 prints "sha256 Fingerprint=AB:CD:…".
	digits := strings.ToLower(text[strings.LastIndexByte(text, '=')+1:])
	digits = strings.NewReplacer("sha256:", "", ":", "", " ", "").Replace(digits)
	if sum, err := hex.DecodeString(digits); text != "" && (err != nil || len(sum) != sha256.Size) {
		return "", fault.New(fault.Usage, "--fingerprint %.100q: expected a SHA-256 fingerprint of 64 hexadecimal digits", text)
	}
	return digits, nil
}

// ClientTLS returns the settings for a connection to another mail server. They accept only the certificate with the
// fingerprint, or without one, those that the system trusts. The error for any other names its fingerprint.
func ClientTLS(host, fingerprint string) *tls.Config {
	return &tls.Config{ServerName: host, InsecureSkipVerify: true, VerifyConnection: func(state tls.ConnectionState) error {
		leaf := state.PeerCertificates[0]
		actual := fmt.Sprintf("%x", sha256.Sum256(leaf.Raw))
		if fingerprint != "" {
			if actual != fingerprint {
				return fault.Hint(fault.Errorf("its certificate has a different fingerprint: %s", actual), "ask its administrator whether the certificate has changed")
			}
			return nil
		}
		options := x509.VerifyOptions{DNSName: host, Intermediates: x509.NewCertPool()}
		for _, c := range state.PeerCertificates[1:] {
			options.Intermediates.AddCert(c)
		}
		if _, err := leaf.Verify(options); err != nil {
			return fault.Hint(fault.Errorf("its certificate is not trusted: %s", strings.TrimPrefix(err.Error(), "x509: ")),
				"if this is the server's certificate, add --fingerprint %s", actual)
		}
		return nil
	}}
}
