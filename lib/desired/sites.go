package desired

import (
	"net"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/site/siteitem"
)

// addLocalhost has a server forward the sites' connections for localhost to the database server.
func (c *Cluster) addLocalhost(profile *items) {
	if c.Config.Database.Server != "" {
		profile.add(converge.Make(siteitem.KindLocalhost, "database", net.JoinHostPort(c.Config.Database.Endpoint())))
	}
}

// addStandardLocalhost has a node forward MariaDB's standard socket and port too, if the settings ask for that.
func (c *Cluster) addStandardLocalhost(profile *items) {
	if c.Config.Database.Localhost && c.Config.Database.Server != "" {
		profile.add(converge.Item{Kind: siteitem.KindStandardLocalhost, Name: "database"}, nil)
	}
}

// addPasswords lets the users of sites log in with their passwords, if the settings allow that.
func (c *Cluster) addPasswords(profile *items) {
	if c.Config.Site.SFTPPasswords {
		profile.add(converge.Item{Kind: siteitem.KindPasswords, Name: "sites"}, nil)
	}
}

// addHiddenProcesses hides the customers' processes from each other, if the settings ask for that.
func (c *Cluster) addHiddenProcesses(profile *items) {
	if c.Sites && c.Config.Site.HideProcesses && !c.Sandboxed {
		profile.add(converge.Item{Kind: siteitem.KindHiddenProcesses, Name: "sites"}, nil)
	}
}

// WebSpec is the content of the item of cluster.KindWeb.
type WebSpec struct {
	Interval time.Duration `json:"interval"` // site.reload_interval, in nanoseconds
}

// addWeb adds the item that gives a server the interval between reloads of its web server, if there are sites.
func (c *Cluster) addWeb(profile *items) {
	if c.Sites {
		profile.add(converge.Make(cluster.KindWeb, "sites", WebSpec{Interval: c.Config.Site.ReloadInterval}))
	}
}
