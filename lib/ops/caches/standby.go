package caches

import (
	"fmt"
	"maps"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/sys/human"
)

// Configurations has the options of the manager's caches, by their entries in database.localhost_caches.
type Configurations map[string]Options

// ReadConfigurations reads them on the manager.
func ReadConfigurations(list []Cache) (Configurations, error) {
	all := Configurations{}
	for _, cache := range list {
		options, err := cache.readOptions()
		if err != nil {
			return nil, err
		}
		all[cache.String()] = options
	}
	return all, nil
}

// Lacks returns what keeps this standby from running the manager's caches as they are configured there.
func (all Configurations) Lacks() (list []cluster.Lack) {
	for _, cache := range Parse(slices.Sorted(maps.Keys(all))...) {
		if !cache.IsInstalled() {
			list = append(list, cluster.Lack{
				Name: cache.Package, Detail: "after a takeover, applications would have no " + cache.Title, Vital: true,
				Hint: "iwx-cluster-setup install " + cache.Name,
			})
			continue
		}
		if cache.runsHere() {
			list = append(list, cluster.Lack{
				Name: cache.Package, Detail: "a takeover would replace the data of this server's own " + cache.Title, Vital: true,
				Hint: "if nothing needs that server: systemctl disable --now " + cache.Package,
			})
			continue
		}
		own, _ := cache.readOptions() // What cannot be read differs.
		names := own.differences(all[cache.String()])
		if len(names) == 0 {
			continue
		}
		locksOut := slices.ContainsFunc(names, isAboutAccess)
		list = append(list, cluster.Lack{
			Name:   cache.Name + " settings",
			Detail: fmt.Sprintf("after a takeover, %s would behave differently: %s", cache.Title, human.JoinAtMost(names, 10)),
			Hint:   "copy " + cache.config + " from the manager",
			Vital:  locksOut, Tolerable: !locksOut, Minor: !locksOut,
		})
	}
	return list
}

// isAboutAccess reports whether an option decides if applications can log in, or find their data after a switchover.
func isAboutAccess(option string) bool {
	return slices.Contains([]string{"port", "-p", "--port", "requirepass", "user", "aclfile", "databases", "appendonly",
		"appendfilename"}, option)
}

// differences returns the names of the options that differ, sorted. It shows no values, which can be passwords.
func (o Options) differences(other Options) (names []string) {
	for name, values := range o {
		if !slices.Equal(values, other[name]) {
			names = append(names, name)
		}
	}
	for name := range other {
		if o[name] == nil {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
