package firewall

import "net/netip"

// SMTPItem is the name of the item of Kind that keeps sites from delivering mail themselves. Its content is SMTP.
const SMTPItem = "outgoing SMTP"

// SMTP says whose connections to port 25 are refused.
type SMTP struct {
	UIDs  string       `json:"uids"`  // "20000-29999"
	Allow []netip.Addr `json:"allow"` // where they may still connect, besides the server itself
}

// chains rejects the connections instead of dropping them, so that a page fails at once.
func (s SMTP) chains() string {
	rules := "oif lo accept\n"
	for _, addr := range s.Allow {
		rules += To(netip.AddrPortFrom(addr, 25)) + " accept\n"
	}
	return Chain("filter", "output", 0, rules+"meta skuid "+s.UIDs+" tcp dport 25 reject with tcp reset\n")
}
