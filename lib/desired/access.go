package desired

import (
	"net"

	"iwx/lib/converge"
	"iwx/lib/site/localhost"
)

// addLocalhost has a server forward the sites' connections for localhost to the database server.
func (c *Cluster) addLocalhost(profile *items) {
	if c.Config.Database.Server != "" {
		profile.add(converge.Make(localhost.Kind, "database", net.JoinHostPort(c.Config.Database.Endpoint())))
	}
}
