package lbtool

import (
	"slices"

	"iwx/lib/cli"
	"iwx/lib/lb"
	"iwx/lib/ops/balancer/delivery"
)

// followDelivery fails if new policies would let two Dovecots open a mailbox. If mail is delivered on the manager, it limits
// those for POP3 and IMAP to the manager, unless a flag chooses their servers.
func (v *addVerb) followDelivery(c *cli.Context, b *balancing, policies []lb.Policy) error {
	if !slices.ContainsFunc(policies, delivery.IsMail) {
		return nil
	}
	d, err := delivery.Read(c, b.Server, &b.Setup)
	if err != nil {
		return err
	}
	var added []lb.Policy
	for i := range policies {
		p := &policies[i]
		existing := b.Setup.Policy(p.Key())
		isOnManager := existing == nil || slices.Equal(existing.Only, []string{lb.ManagerID})
		if len(d.ToManager) > 0 && delivery.OpensMailboxes(*p) && p.OneServer && v.Only == nil && isOnManager {
			p.Only = []string{lb.ManagerID}
		}
		if existing == nil {
			added = append(added, *p)
		}
	}
	if !slices.ContainsFunc(added, delivery.IsMail) {
		return nil
	}
	if err := d.CheckPostfix(slices.Concat(b.Setup.Policies, added)); err != nil {
		return err
	}
	return d.CheckClients(added, "add")
}

// checkDelivery fails if --only would take mail clients away from the server that delivers their mail.
func (v *editVerb) checkDelivery(c *cli.Context, b *balancing, policies []lb.Policy) error {
	if v.Only == nil || !slices.ContainsFunc(policies, delivery.OpensMailboxes) {
		return nil
	}
	d, err := delivery.Read(c, b.Server, &b.Setup)
	if err != nil {
		return err
	}
	edited := slices.Clone(policies)
	for i := range edited {
		if err := v.apply(b, &edited[i]); err != nil {
			return err
		}
	}
	return d.CheckClients(edited, "edit")
}
