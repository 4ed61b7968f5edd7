package nodestatus

import (
	"iwx/lib/condition"
	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
)

// SilentWeb returns what the daemon has noted about this server's web server, which is nothing while that answers.
func SilentWeb(paths host.Paths) (web site.SilentWeb) {
	_ = atomicfile.ReadJSON(paths.WebSilent, &web) // The file usually does not exist.
	return web
}

// webConditions returns the condition of a web server that does not answer, if there is one.
func webConditions(web site.SilentWeb) []condition.Condition {
	if web.Why == "" {
		return nil
	}
	return []condition.Condition{{
		Kind: condition.KindWebServer, State: "does not answer", Severity: condition.Failed, Detail: web.Why,
		Hint: "check its error log, then run on {node}: systemctl restart " + web.Name,
	}}
}

// BlockFaults returns what the daemon has noted about this server's virtual hosts behind the balancer.
func BlockFaults(paths host.Paths) (list []site.BlockFault) {
	_ = atomicfile.ReadJSON(paths.BlockFaults, &list) // The file usually does not exist.
	return list
}

// blockConditions returns a warning for each virtual host that the balancer's visitors cannot reach.
func blockConditions(faults []site.BlockFault) (list []condition.Condition) {
	for _, f := range faults {
		list = append(list, condition.Condition{
			Kind: condition.KindVirtualHost, Item: f.Block, State: f.State, Severity: condition.Warning, Detail: f.Detail,
			Hint: "on {nodes}, " + f.Block + ": " + f.Change,
		})
	}
	return list
}
