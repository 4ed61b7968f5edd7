package balancer

import (
	"cmp"

	"iwx/lib/site/phpinstall"
	"iwx/lib/site/running"
)

// whyBroken returns why services of this server fail their clients, although they answer the checks, by the name
// of the service; nil if none does.
func whyBroken(root string) map[string]string {
	if why := cmp.Or(running.On(root).WhyStopped(), phpinstall.WhyStopped(root)); why != "" {
		return map[string]string{"http": why, "https": why}
	}
	return nil
}
