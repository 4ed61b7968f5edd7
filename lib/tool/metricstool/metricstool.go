// Package metricstool is iwx-metrics(8). Package metrics does the work.
package metricstool

import (
	"log/slog"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/metrics"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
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

func (g *grammar) Run(c *cli.Context) error {
	if err := local.MakeRun(host.At(c.Root)); err != nil {
		return err
	}
	server, err := local.Open(c)
	if err != nil {
		return daemon.StartError(err)
	}
	log := daemon.NewLogger(c.Tool, c.LogStream(), slog.LevelInfo, c.Getenv)
	if !g.Once && !g.ScrapeConfig && !server.IsManager() && server.RelaysMetrics() {
		return metrics.Relay(c, server, log)
	}
	if err := server.CheckManager("only the manager exports metrics"); err != nil {
		return fault.WithCode(err, fault.Config) // a restart does not help
	}
	var text string
	switch {
	case g.Once:
		text, err = metrics.Once(c, server)
	case g.ScrapeConfig:
		text, err = metrics.ScrapeConfig(server)
	default:
		return metrics.Serve(c, server, log)
	}
	if err != nil {
		return err
	}
	return c.PrintFile(text)
}
