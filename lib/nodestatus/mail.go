package nodestatus

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// KindSiteMail is the kind of the conditions of SiteMail.
const KindSiteMail = "site mail"

// SiteMail returns a condition for each site that has reached its hourly limit of mail. Only the manager can tell.
func SiteMail(c *cli.Context, server *local.Server) (list []cli.Condition) {
	limited, err := mailserver.Limited(server.Root, c.Now())
	var sites []state.SiteRow
	if err == nil && len(limited) > 0 {
		sites, err = server.Store.Sites(c)
	}
	if err != nil {
		return []cli.Condition{{Kind: KindSiteMail, State: "unknown", Severity: cli.Unknown, Detail: fault.Message(err)}}
	}
	for i := range sites {
		if since, found := limited[sites[i].UID]; found {
			list = append(list, cli.Condition{
				Kind: KindSiteMail, Item: sites[i].Domain, State: "limited", Severity: cli.Warning, Since: since,
				Detail: "it has reached its hourly limit, and further mail is deferred",
				Hint:   "list the deferred mail: iwx-mail queue\nif it is spam, suspend the site until it is cleaned up: iwx-site suspend DOMAIN\notherwise raise the limit: iwx-site edit DOMAIN --mail-hourly N",
			})
		}
	}
	return list
}
