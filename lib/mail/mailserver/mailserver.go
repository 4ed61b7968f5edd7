// Package mailserver has Dovecot and Postfix serve the cluster's mailboxes.
//
// One server has the mailboxes, the manager. The others run the same programs in front of it: Dovecot
// passes the connections of mail clients on, and Postfix the mail. So no mailbox is open on two servers,
// and clients can use any of them. While the manager is down, mail waits on the nodes.
//
// Everything that the programs read is made by functions of a Spec and a mail.Directory: DovecotConf,
// PasswordFile, MainCF, MasterCF and Tables. Applier writes it.
package mailserver

import (
	"path/filepath"
	"strings"

	"iwx/lib/mail/mailitem"
)

// Mailboxes is the directory with the mailboxes.
const Mailboxes = mailitem.Mailboxes

// Mailbox returns the directory of an account, as the configuration of Dovecot has it.
func Mailbox(address string) string {
	name, domain, _ := strings.Cut(address, "@")
	return filepath.Join(Mailboxes, domain, name)
}

// Spec is a mailitem.Spec with the methods that derive the settings of Postfix and Dovecot from it.
type Spec mailitem.Spec

// Identity is what the mail servers use of the cluster's keys.
type Identity struct {
	Certificate []byte // in PEM: the cluster's CA on the manager, and on a node its own key and certificate
	Issuer      string // the CA's common name, on the manager
	Secret      []byte // the same on every manager that the cluster will have
}
