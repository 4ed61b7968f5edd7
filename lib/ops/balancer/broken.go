package balancer

import (
	"cmp"

	"iwx/lib/site/phpfpm"
	"iwx/lib/site/unit"
)

// whyBroken returns why services of this server fail their clients, although they answer the checks, by the name
// of the service; nil if none does.
func whyBroken(root string) map[string]string {
	if why := cmp.Or(unit.On(root, nil).WhyStopped(), phpfpm.WhyStopped(root)); why != "" {
		return map[string]string{"http": why, "https": why}
	}
	return nil
}
