package status

import (
	"fmt"

	"iwx/lib/condition"
	"iwx/lib/local/held"
)

// addHeld notes the commands that were cut short on the manager, which may therefore differ from the nodes.
func (r *inspection) addHeld() {
	list, _ := r.Store.HeldCommands(r.Ctx) // Other checks report a state that cannot be read.
	for _, h := range list {
		if !held.IsRunning(&h) {
			r.Own = append(r.Own, condition.Condition{
				Kind: condition.KindHeld, State: "interrupted", Severity: condition.OK, Advice: true, Hint: held.Hint(&h),
				Detail: fmt.Sprintf("command h%d was interrupted on the manager, and has not run on the nodes", h.ID),
			})
		}
	}
}
