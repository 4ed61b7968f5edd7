package status

import (
	"slices"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/sys/systemd"
)

// reportMetrics warns if iwx-metrics should run and does not. Prometheus cannot report that to somebody who has no rule
// for a missing target.
func (r *inspection) reportMetrics() {
	settings := r.Config.Metrics
	configured := settings.Listen != "" || settings.Textfile != ""
	if !configured || !r.HasSystemd() || !slices.Contains(r.OptionalUnits(), local.MetricsUnit) {
		return
	}
	if runs, err := systemd.IsActive(r.Ctx, local.MetricsUnit); err == nil && !runs {
		r.add(condition.KindSettings, "not in effect", condition.Warning, "iwx-metrics is not running, so Prometheus gets no metrics", "journalctl -u iwx-metrics")
	}
}
