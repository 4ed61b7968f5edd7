package takeover

import (
	"errors"
	"slices"

	"iwx/lib/converge"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/appliers"
	"iwx/lib/sys/systemd"
)

// carried is what a former manager keeps running while it rejoins, and its new state has to know about.
type carried struct {
	Items         []converge.Item `json:"items,omitempty"` // see appliers.Lasting
	RelaysMetrics bool            `json:"relays_metrics,omitempty"`
}

// readCarried reads that from the manager's state.
func (r *rejoining) readCarried() (carried, error) {
	items, err := appliers.Lasting(r.Ctx, r.Server)
	exported := slices.Contains(r.OptionalUnits(), local.MetricsUnit)
	return carried{Items: items, RelaysMetrics: exported && r.RelaysMetrics()}, err
}

// adoptItems records the items that are still applied in the node's journal. The daemon then changes them to what the
// node's profile has, or removes them.
func (r *rejoining) adoptItems() error {
	converger := r.Converger()
	if err := converger.Adopt(r.Ctx, r.plan.Carried.Items); err != nil {
		return err
	}
	r.Poke()
	return nil
}

// settleUnits leaves no unit of the manager failed, and keeps iwx-metrics running if Prometheus may ask this server.
func (r *rejoining) settleUnits() error {
	if !r.HasSystemd() {
		return nil
	}
	if failed := systemd.Failed(r.Ctx, local.BalanceUnit, local.MetricsUnit); failed != nil {
		if err := systemd.Do(r.Ctx, "reset-failed", failed...); err != nil {
			return err
		}
	}
	if r.plan.StartsDovecot {
		if err := mailserver.StartDovecot(r.Ctx); err != nil {
			return err
		}
	}
	if !r.plan.Carried.RelaysMetrics {
		return nil
	}
	err := errors.Join(systemd.Do(r.Ctx, "enable", local.MetricsUnit), systemd.Do(r.Ctx, "restart", local.MetricsUnit))
	if err != nil { // That is no reason to leave the cluster without a standby.
		r.Warnf("Prometheus gets no metrics from this server; have it scrape the quorum IP: %v", err)
	}
	return nil
}
