package inventory

// The names of the parts that code refers to.
const (
	Mail     = "mail"
	Zone     = "DNS records"
	ZoneKey  = "DNSSEC key"
	Provider = "DNS provider login"
)

// Parts returns the inventory. A part has several entries if the operations treat its fields differently.
func Parts() []Part {
	const (
		secret    = Export | Delete
		described = secret | Dump
	)
	return []Part{
		{
			Name: "sites", Covered: described | Clone, // A rollback neither deletes nor revives one.
			Tables: []string{"site", "site_here", "site_name", "former_site"},
			Fields: []string{"archive.Account Version User Sites OtherDomains Skipped", "archive.Site Domain", "site.Site Domain"},
		},
		{
			Name: "site settings", Covered: described | Clone,
			Fields: []string{
				"site.Settings Docroot Htaccess Template Index NotFound Closed PHP PHPSettings Redirect Proxy",
				"site.Settings Cache LoginLimit Shield Spread",
				"site.CacheRules CacheIgnore CacheKeep",
				"site.Account Localhost",
				"archive.Account NoLocalhost",
			},
		},
		{
			Name: "site settings", Covered: described,
			Fields: []string{"site.Settings AppDirs AppDatabases", "site.Account OldHome", "archive.Account OldHome Dir"},
		},
		{
			Name: "aliases", Covered: described,
			Fields: []string{"site.Site Aliases", "archive.Site Aliases"},
		},
		{
			Name: "certificates", Covered: described,
			Tables: []string{"acme_certificate", "acme_record"},
			Fields: []string{"site.Site Challenges", "archive.Site AutoTLS"},
		},
		{
			Name: "certificates", Covered: secret,
			Tables: []string{"certificate"},
			Fields: []string{"site.Site Certificate", "archive.Site Certificate"},
		},
		{
			Name: "suspensions", Covered: described,
			Tables: []string{"database_pause"},
			Fields: []string{"site.UserSettings AccountSuspended", "site.Settings Suspended"},
		},
		{
			Name: "limits", Covered: described | Clone,
			Fields: []string{"site.UserSettings Quota Limits MailHourly QueryTimeout"},
		},
		{
			Name: "cron jobs", Covered: described | Rollback,
			Fields: []string{"site.UserSettings Crontab", "site.Settings OwnCrontab"},
		},
		{
			Name: "programs", Covered: described | Clone | Rollback,
			Fields: []string{"site.Settings Programs", "site.Program Name Command Directory Web Copies StopTimeout StopFirst EnvFile Static"},
		},
		{
			Name: "programs", Covered: described | Clone, // A rollback neither starts nor stops a program.
			Fields: []string{"site.Program Stopped"},
		},
		{
			Name: "SSH access", Covered: described | Clone,
			Fields: []string{"site.Account Shell Keys", "archive.Account Shell Keys"},
		},
		{
			Name: "passwords", Covered: secret | Clone,
			Fields: []string{"site.Account Password", "archive.Account Password"},
		},
		{
			Name: "passwords", Covered: secret,
			Fields: []string{
				"site.Site DatabaseSalt DatabasePassword ChosenHashes",
				"site.Database Password",
				"site.DatabaseUser Hash SHA2",
				"mail.Address Hash",
				"site.Account Origin",
				"archive.Account ID",
			},
		},
		{
			Name: "databases", Covered: described | Clone | Rollback,
			Fields: []string{
				"site.Account Databases",
				"site.Site Database",
				"site.Database Name Collation",
				"archive.Account Databases",
				"archive.Site Database",
			},
		},
		{
			Name: "database users", Covered: described,
			Fields: []string{
				"site.Account DatabaseUsers",
				"site.DatabaseUser Name Grants",
				"archive.Account DatabaseUsers",
			},
		},
		{
			Name: Mail, Covered: described, ByDomain: true,
			Tables: []string{"mail_domain", "mail_address"},
			Fields: []string{
				"archive.Account MailDomains Addresses",
				"archive.MailDomain Name",
				"mail.Route SendOnly Filtered FilterFrom",
				"mail.Lists Allow Block",
				"mail.Address Name To Quota Suspended Hourly Created Forward SendAs SpamToInbox Discard",
			},
		},
		{
			Name: Mail, Covered: secret,
			Fields: []string{"archive.MailDomain Key"},
		},
		{
			// A grant rests on who owns the domain here and now, so no copy, archive or snapshot brings one along.
			Name: "mail grants", Covered: Dump | Delete,
			Tables: []string{"mail_grant"},
			Fields: []string{"archive.Account MailGrants"},
		},
		{
			Name: Zone, Covered: described, ByDomain: true,
			Tables: []string{"zone"},
			Fields: []string{"archive.Account Zones", "dns.Zone Name Imported Kept Sets Shift", "dns.Set Name Type TTL Data Follows Except"},
		},
		{
			Name: ZoneKey, Covered: Release | Delete, ByDomain: true,
			Tables: []string{"zone_key"},
			Fields: []string{"dns.Zone Key"},
		},
		{
			Name: Provider, Covered: Release | Delete, ByDomain: true,
			Tables: []string{"dns_provider"},
		},
		{
			Name:   "traffic figures", // They outlast the account, for its last invoice.
			Tables: []string{"traffic", "traffic_part"},
		},
		{
			Name: "its place in this cluster", Covered: Delete,
			Tables: []string{"domain_owner", "former_part"},
			Fields: []string{
				"site.Account User UID Dir Home Root InForce CrontabHeld HeldEvents ManagerOnly",
				"site.Site CreatedAt CreatedBy Restarts Purges Exchanges Additional SuspendedWithAccount SuspendedForSplit",
				"site.Site OwnCrontabHeld HeldWorkers ProxyTrust LastServed",
				"archive.Site Created",
				"site.Database Site Own",
				"dns.Zone IsSite Week Hosts Cuts Texts Mail",
				"dns.Set Custom",
			},
		},
	}
}
