package prereq

// Usage says which of the optional parts of iwx a cluster uses. Checks, hints and status pages for people mention only
// those parts.
type Usage struct {
	Sites     bool `json:"sites"` // including their PHP and SFTP
	Mail      bool `json:"mail"`
	Databases bool `json:"databases"`
	Zones     bool `json:"zones"`
	Snapshots bool `json:"snapshots"`

	Ports []uint16 `json:"ports,omitempty"` // of the services that the balancer sends to this server, even if iwx did not set them up
}

// Everything returns the usage of a cluster that has all parts.
func Everything() Usage {
	return Usage{Sites: true, Mail: true, Databases: true, Zones: true, Snapshots: true}
}

// HasCustomerData reports whether the cluster stores what snapshots save, and what can fill a disk.
func (u Usage) HasCustomerData() bool { return u.Sites || u.Mail || u.Databases }

// Hosts reports whether the cluster has begun to host sites, mail, databases or zones.
func (u Usage) Hosts() bool { return u.HasCustomerData() || u.Zones }

// Needs reports whether the check with this name matters to the cluster.
func (u Usage) Needs(check string) bool {
	switch check {
	case NameWebServer, NamePHP, NameSFTP:
		return u.Sites
	case NameDNS:
		return u.Zones
	}
	return true
}
