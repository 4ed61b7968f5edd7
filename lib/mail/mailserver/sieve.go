package mailserver

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"iwx/lib/sys/atomicfile"
)

// Rules returns the file with the Sieve script that runs for all accounts, before their own.
func (p Places) Rules() string { return filepath.Join(p.Dovecot, "iwx/spam.sieve") }

// rules returns that script. It drops the second copy of a message, and files what rspamd has marked.
//
// A Postfix that is stopped while it passes a message on sends it again (RFC 1047). Both copies have the line Received of
// the server that took the message into the cluster, with its queue id and time. Dovecot's line is the first, the
// manager's the second, and a node's the third. The Message-ID would not do: senders use one for several messages.
func rules(s *Spec) string {
	nodes := []string{`"[]"`} // a list cannot be empty
	for _, node := range s.Nodes {
		format := `"[%s])"`
		if node.Addr().Is6() {
			format = `"[IPv6:%s])"`
		}
		nodes = append(nodes, fmt.Sprintf(format, node.Addr()))
	}
	return `require ["duplicate", "envelope", "fileinto", "index", "variables"];
if header :index 2 :matches "Received" "*(Postfix*id *" {
  set "taken" "${0}";
  if allof (header :index 2 :contains "Received" [` + strings.Join(nodes, ", ") + `],
            header :index 3 :matches "Received" "*(Postfix*id *") {
    set "taken" "${0}";
  }
  if envelope :matches "to" "*" {
    if duplicate :seconds 86400 :uniqueid "${0} ${taken}" {
      discard;
      stop;
    }
  }
}
if header :is "X-Spam" "Yes" {
  fileinto "Junk";
}
`
}

// writeRules writes the script, and compiles it: the accounts cannot.
func (s *server) writeRules(ctx context.Context) error {
	text := rules(s.spec)
	if is, _ := atomicfile.ReadText(s.Rules()); is == text {
		return nil
	}
	if err := atomicfile.Write(s.Rules(), []byte(text), 0o644); err != nil {
		return err
	}
	_, err := run(ctx, "sievec", "-c", s.config(), s.Rules())
	if err != nil {
		err = errors.Join(err, atomicfile.Remove(s.Rules())) // the next run compiles it
	}
	return err
}
