package mailserver

import (
	"context"
	"strings"

	"iwx/lib/sys/fault"
)

// checkNoOwnDomains fails if Postfix has virtual domains that are not iwx's. They would get no more mail once iwx
// configures it.
func checkNoOwnDomains(ctx context.Context, p Places) error {
	values, err := p.values(ctx, "virtual_mailbox_domains", "virtual_alias_domains")
	if err != nil {
		return err
	}
	var found, cleared []string
	for _, name := range []string{"virtual_mailbox_domains", "virtual_alias_domains"} {
		if value := values[name]; value != "" && !p.isOwnValue(value) {
			found = append(found, name+" = "+value)
			cleared = append(cleared, name+"=")
		}
	}
	if found == nil {
		return nil
	}
	err = fault.New(fault.Failed, "this server's own mail domains would no longer get mail: Postfix has %s", strings.Join(found, " and "))
	return fault.Hint(err, "to keep them, balance your own mail servers instead; see iwx-existing(7)\n"+
		"to move them to iwx-mail, first give them up: postconf %s", strings.Join(cleared, " "))
}
