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
