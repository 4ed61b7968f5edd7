// Package metricstool is iwx-metrics(8). Package metrics does the work.
package metricstool

import (
	"iwx/lib/cli"
	"iwx/lib/ops/metrics"
)

// Tool returns iwx-metrics.
func Tool() cli.Tool {
	return cli.Tool{
		Name:     "iwx-metrics",
		Summary:  "export cluster metrics to Prometheus",
		Grammar:  func() any { return &grammar{} },
		Examples: map[string]string{"": "systemctl enable --now iwx-metrics\niwx-metrics --once\niwx-metrics --scrape-config"},
	}
}

type grammar struct {
	Once         bool `xor:"what" help:"Print the metrics and exit."`
	ScrapeConfig bool `xor:"what" help:"Print a scrape configuration for prometheus.yml and exit."`
}

// Daemon implements cli.Daemon.
func (*grammar) Daemon() {}

func (g *grammar) Run(c *cli.Context) error { return metrics.Run(c, g.Once, g.ScrapeConfig) }
