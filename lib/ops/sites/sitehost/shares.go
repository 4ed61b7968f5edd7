package sitehost

import (
	"slices"

	"iwx/lib/converge/storage"
	"iwx/lib/site"
	"iwx/lib/sys/conf"
)

// OwnShares returns the shares of the administrator's own applications, which are all but the default one.
func OwnShares(settings conf.Storage) []string {
	return slices.DeleteFunc(settings.Paths(), func(share string) bool { return share == storage.DefaultShare })
}

// RunsOnShare reports whether a site is on shared storage, and does more than redirect or proxy.
func RunsOnShare(settings conf.Storage, s *site.Site) bool {
	if !s.ServesFiles() && len(s.Programs) == 0 {
		return false
	}
	return settings.Server != "" || storage.Exported(s.Dir)
}
