package mailserver

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"

	"iwx/lib/mail"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/lists"
)

// Rules returns the file with the Sieve script that runs for all accounts, before their own.
func (p Places) Rules() string { return filepath.Join(p.Dovecot, "iwx/spam.sieve") }

// JunkRule returns the file with the script that runs after an account's own, unless that has filed the message.
func (p Places) JunkRule() string { return filepath.Join(p.Dovecot, "iwx/junk.sieve") }

// isJunk is the test for spam that the account does not want in its inbox; see route.lua.
const isJunk = `allof (header :is "X-Spam" "Yes", not exists "X-Iwx-Inbox")`

const junkRule = `require "fileinto";
if ` + isJunk + ` {
  fileinto "Junk";
}
`

// rules returns the script of Rules. It drops the second copy of a message, and files blocked mail before the
// account's own filter can see it.
//
// A Postfix that is stopped while it passes a message on sends it again (RFC 1047). Both copies have the line Received of
// the server that took the message into the cluster, with its queue id and time. Dovecot's line is the first, the
// manager's the second, and a node's the third. After a switch there are more: a former manager passes its queue on as a
// node, what it got from today's manager too, and postsuper -r adds a line with the user id of Postfix: 89, or
// three digits on Debian. The Message-ID would not do: senders use one for several messages.
func rules(s *Spec) string {
	nodes := lists.Map(s.Nodes, netip.Prefix.Addr)
	// Go on to the next line while the present one is for a step within the cluster.
	const lastLine = 6
	var steps, ends string
	for line, from := 2, clients(nodes); line < lastLine; line++ {
		steps += fmt.Sprintf(`  if allof (anyof (header :index %[1]d :contains "Received" %[2]s,
                   header :index %[1]d :matches "Received" ["by *(Postfix, from userid ???)*", "by *(Postfix, from userid 89)*"]),
            header :index %[3]d :matches "Received" "*(Postfix*id *") {
  set "taken" "${0}";
`, line, from, line+1)
		ends += "}"
		from = clients(append(nodes, s.FormerNodeAddr))
	}
	return `require ["duplicate", "envelope", "fileinto", "index", "variables"];
if header :index 2 :matches "Received" "*(Postfix*id *" {
  set "taken" "${0}";
` + steps + "  " + ends + `
  if envelope :matches "to" "*" {
    if duplicate :seconds 86400 :uniqueid "${0} ${taken}" {
      discard;
      stop;
    }
  }
}
if exists "X-Iwx-Blocked" {
  fileinto "Junk";
  stop;
}
`
}

// suspendedRule returns the end of the script, which files the mail of suspended accounts. That cancels the implicit
// keep, so their own scripts do not run: a thief may have left a redirect there.
func suspendedRule(d *mail.Directory) string {
	var recipients []string
	for i := range d.Addresses {
		if a := &d.Addresses[i]; a.Suspended {
			recipients = append(recipients, fmt.Sprintf("%q, %q", a.Name, strings.Replace(a.Name, "@", mail.Separator+"*@", 1)))
		}
	}
	if recipients == nil {
		return ""
	}
	return `if envelope :matches "to" [` + strings.Join(recipients, ", ") + `] {
  if ` + isJunk + ` {
    fileinto "Junk";
  } else {
    fileinto "INBOX";
  }
}
`
}

// clients returns a list of Sieve with the addresses as Postfix writes those of its clients in a line Received.
func clients(addresses []netip.Addr) string {
	list := []string{`"[]"`} // a list cannot be empty
	for _, addr := range addresses {
		switch {
		case addr.Is4():
			list = append(list, fmt.Sprintf(`"[%s])"`, addr))
		case addr.Is6():
			list = append(list, fmt.Sprintf(`"[IPv6:%s])"`, addr))
		}
	}
	return "[" + strings.Join(list, ", ") + "]"
}

// writeScript writes a Sieve script, and compiles it: the accounts cannot.
func (s *server) writeScript(ctx context.Context, path, text string) error {
	if hasContent(path, text) {
		return nil
	}
	if err := atomicfile.Write(path, []byte(text), 0o644); err != nil {
		return err
	}
	_, err := command.Output(ctx, "sievec", "-c", s.config(), path)
	if err != nil {
		err = errors.Join(err, atomicfile.Remove(path)) // the next run compiles it
	}
	return err
}
