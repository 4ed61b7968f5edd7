package selftest

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"iwx/lib/site/phpfpm"
	"iwx/lib/site/unit"
	"iwx/lib/site/vhost"
)

// pool is the configuration of the page's PHP-FPM. PHP waits longer than the tester, so that every timeout is judged
// in the same way.
const pool = `[iwx-self-test]
pm = ondemand
pm.max_children = 4
pm.max_requests = 10000
env[IWX_TOKEN] = %q
php_admin_flag[display_errors] = off
php_admin_value[default_socket_timeout] = 5
php_admin_value[mysqlnd.net_read_timeout] = 5
`

// unitFor returns a unit that runs the page in dir with each program that the sites of this server use: every PHP
// version, and an Apache of its own if a site has one. It returns nil if they use none.
func unitFor(root, dir, token string) (*unit.Site, error) {
	units, used := unit.On(root, nil), map[string]bool{}
	for _, domain := range units.Domains() {
		if s, _ := units.Read(domain); s != nil { // iwx-site check reports a damaged one.
			for _, svc := range s.Services {
				if svc.Own != nil {
					continue
				}
				if used[svc.PHP] = true; svc.Client != s.UID {
					units.WebUser = svc.Client
				}
			}
		}
	}
	if len(used) == 0 {
		return nil, nil
	}
	dir = filepath.Join("/", root, dir)
	u := &unit.Site{Domain: unit.SelfTest, Key: unit.SelfTest, User: "nobody", UID: nobody, Dir: dir, MaxWait: 60}
	for _, version := range slices.Sorted(maps.Keys(used)) {
		svc := unit.Service{Name: vhost.SelfTestService + version, PHP: version, Client: units.WebUser, Localhost: true}
		if version == "" {
			svc.Name, svc.Client, svc.Workers = svc.Name+"apache", 0, 1
			fields := vhost.Fields{Domain: vhost.SelfTestHost, Dir: dir, Root: dir, MaxBody: "1M", MaxWait: u.MaxWait}
			var err error
			if svc.Config, err = unit.ApacheConfig(units.Paths, fields, "", 1); err != nil {
				return nil, err
			}
		} else {
			svc.Config, svc.Workers = phpfpm.OwnMaster(fmt.Sprintf(pool, token), units.SiteSocket(svc.Name))
		}
		u.Services = append(u.Services, svc)
	}
	return u, nil
}
