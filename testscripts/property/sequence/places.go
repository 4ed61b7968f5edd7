package sequence

// A place is where an account keeps one kind of secret. Its value is what a failure calls that secret.
type place string

const (
	// The inventory has these. Those of the domain are planted in a site's own domain, or in its alias.
	inSettings      place = "setting of a site"
	inApplication   place = "file in an application directory"
	inAlias         place = "alias"
	inCertificate   place = "key of a certificate"
	inCrontab       place = "shared cron job"
	inOwnCrontab    place = "cron job of a site"
	inProgram       place = "command of a program"
	inAuthorizedKey place = "authorized SSH key"
	inPassword      place = "SFTP password"
	inDatabaseLogin place = "password of a database"
	inDatabaseUser  place = "password of a database user"
	inRows          place = "row in a database"
	inMailPassword  place = "password of a mailbox"
	inMailSettings  place = "setting of a mailbox"
	inMessage       place = "stored message"
	inDKIMKey       place = "DKIM key"
	inGrant         place = "grant to send as a domain"
	inRecord        place = "DNS record"
	inZoneKey       place = "DNSSEC key"
	inProvider      place = "DNS provider login"

	// It does not have files.
	inDocumentRoot place = "file in a document root"
	inHome         place = "file in the home"
)

// places returns every place, with the tables and fields of the inventory that its secret stands for. Each account has a
// secret in each of them; see plant. places_test.go fails if the inventory has a part that is missing here.
func places() map[place][]string {
	return map[place][]string{
		inSettings:      {"site.Settings.Closed"},
		inApplication:   {"site.Settings.AppDirs"},
		inAlias:         {"site.Site.Aliases"},
		inCertificate:   {"certificate", "site.Site.Certificate", "archive.Site.Certificate"},
		inCrontab:       {"site.UserSettings.Crontab"},
		inOwnCrontab:    {"site.Settings.OwnCrontab"},
		inProgram:       {"site.Program.Command"},
		inAuthorizedKey: {"site.Account.Keys"},
		inPassword:      {"site.Account.Password", "archive.Account.Password"},
		inDatabaseLogin: {"site.Site.DatabaseSalt", "site.Site.DatabasePassword", "site.Database.Password"},
		inDatabaseUser:  {"site.Account.DatabaseUsers", "site.DatabaseUser.Hash"},
		inRows:          {"site.Account.Databases", "site.Site.Database"},
		inMailPassword:  {"mail.Address.Hash"},
		inMailSettings:  {"mail.Lists.Allow"},
		inMessage:       {"mail_address"},
		inDKIMKey:       {"archive.MailDomain.Key"},
		inGrant:         {"mail_grant", "archive.Account.MailGrants"},
		inRecord:        {"zone"},
		inZoneKey:       {"zone_key", "dns.Zone.Key"},
		inProvider:      {"dns_provider"},
		inDocumentRoot:  nil,
		inHome:          nil,
	}
}

// isPublic reports whether every user of a server may read what is in a place, as in a zone or a virtual host. It must
// still not become a part of another account.
func (p place) isPublic() bool {
	return p == inAlias || p == inRecord || p == inAuthorizedKey || p == inSettings
}
