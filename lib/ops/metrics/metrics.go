// Package metrics shows the state of the cluster to Prometheus, for iwx-metrics(8). Only that tool links
// Prometheus' library, which is larger than some of the other tools.
package metrics

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"

	"iwx/lib/cluster/pki"
	"iwx/lib/local"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

func newRegistry(ctx context.Context, server *local.Server) *prometheus.Registry {
	registry := prometheus.NewRegistry()
	registry.MustRegister(&collector{metrics: newMetrics(), ctx: ctx, server: server})
	return registry
}

// Once returns the current metrics in Prometheus's text format.
func Once(ctx context.Context, server *local.Server) (string, error) {
	if err := checkNotReplaced(ctx, server); err != nil {
		return "", err
	}
	text, err := text(newRegistry(ctx, server))
	return string(text), err
}

// Serve serves the metrics over HTTPS, writes them to a file, or both, until the context ends. When the manager is
// replaced, it continues with Relay if that is needed, and fails otherwise.
func Serve(ctx context.Context, server *local.Server, log *slog.Logger) error {
	err := checkNotReplaced(ctx, server)
	if err == nil {
		err = export(ctx, server, log)
	}
	if fault.CodeOf(err) == fault.Unhealthy && server.RelaysMetrics() {
		return Relay(ctx, server, log)
	}
	return err
}

// export is Serve on a server that is still the manager.
func export(c context.Context, server *local.Server, log *slog.Logger) error {
	registry := newRegistry(c, server)
	settings := server.Config.Metrics
	members := []daemon.Member{{Name: "state", Run: func(ctx context.Context) error { return server.KeepState(ctx, log, server.Now, local.NoRescue) }}}
	if settings.Textfile != "" {
		path := filepath.Join("/", server.Root, settings.Textfile)
		if _, err := readerGroup(path); fault.CodeOf(err) == fault.Config {
			return err
		}
		members = append(members, daemon.Member{Name: "textfile", Run: func(ctx context.Context) error { return write(ctx, log, registry, path) }})
	}
	if settings.Listen != "" {
		api, err := newEndpoint(server, registry, log)
		if err != nil {
			return fault.WithCode(err, fault.Config)
		}
		for _, at := range managerAddresses(server) {
			listener, err := listen(c, at)
			if err != nil {
				return err
			}
			defer listener.Close()
			serve := func(ctx context.Context) error { return api.serve(ctx, listener) }
			members = append(members, daemon.Member{Name: "endpoint " + at.String(), Run: serve})
		}
	}
	if settings.Textfile == "" && settings.Listen == "" {
		return fault.Hint(fault.New(fault.Config, "neither metrics.listen nor metrics.textfile is set in %s", server.Paths.Config), "man iwx-metrics")
	}
	members = append(members, daemon.Member{Name: "another manager", Run: func(ctx context.Context) error {
		for {
			if err := checkNotReplaced(ctx, server); fault.CodeOf(err) == fault.Unhealthy {
				return err
			}
			if wait.Sleep(ctx, wait.Beat(writeEvery)) != nil {
				return nil
			}
		}
	}})
	daemon.Ready()
	return daemon.Run(c, log, members...)
}

// checkNotReplaced fails if another manager has replaced this one. A switch that is still under way is no
// error: this manager may go on.
func checkNotReplaced(ctx context.Context, server *local.Server) error {
	successor, err := server.Store.Successor(ctx)
	if err != nil || successor.Switching() {
		return err
	}
	return successor.Err(fault.Unhealthy)
}

// text returns the metrics in Prometheus' text format.
func text(registry *prometheus.Registry) ([]byte, error) {
	families, err := registry.Gather()
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	for _, family := range families {
		if _, err := expfmt.MetricFamilyToText(&b, family); err != nil {
			return nil, err
		}
	}
	return b.Bytes(), nil
}

// writeEvery is the interval in which the file for node_exporter is written.
const writeEvery = 15 * time.Second

// write writes the metrics to a file until ctx is done. Beside root, only the group of the directory can
// read it, which is that of node_exporter. It removes the file at the end, and when there are no new
// metrics: node_exporter would go on to show the old ones, and no alert would fire.
func write(ctx context.Context, log *slog.Logger, registry *prometheus.Registry, path string) error {
	lastLogged := ""
	for ctx.Err() == nil {
		err := writeOnce(registry, path)
		if err != nil {
			err = errors.Join(err, atomicfile.Remove(path))
		}
		if err != nil && err.Error() != lastLogged {
			log.Error("cannot write the metrics", "path", path, "error", err)
		}
		if lastLogged = ""; err != nil {
			lastLogged = err.Error()
		}
		_ = wait.Sleep(ctx, wait.Beat(writeEvery))
	}
	return atomicfile.Remove(path)
}

func writeOnce(registry *prometheus.Registry, path string) error {
	text, err := text(registry)
	if err != nil {
		return err
	}
	group, err := readerGroup(path)
	if err != nil {
		return err
	}
	return atomicfile.WriteAs(path, text, 0o640, 0, group)
}

// readerGroup returns the group of the directory of path, which may read the metrics file. It fails if that
// is root: node_exporter could not read the file.
func readerGroup(path string) (group int, err error) {
	dir := filepath.Dir(path)
	info, err := os.Stat(dir)
	if err != nil {
		return 0, err
	}
	if group = int(info.Sys().(*syscall.Stat_t).Gid); group == 0 {
		return 0, fault.Hint(fault.New(fault.Config, "node_exporter cannot read metrics.textfile: %s is owned by group root", dir), "chgrp prometheus %s", dir)
	}
	return group, nil
}

// ScrapeConfig returns a part of prometheus.yml.
func ScrapeConfig(server *local.Server) (string, error) {
	settings := server.Config.Metrics
	if settings.Listen == "" {
		return "", fault.Hint(fault.New(fault.Failed, "metrics.listen is not set in %s", server.Paths.Config), "man iwx-metrics")
	}
	target := settings.Listen
	if configured, lasting := server.MetricsAddresses(); lasting != configured {
		target = lasting.String()
	}
	return scrapeText(target, pki.Store{Dir: server.PKI}.RootFile(), server.Identity.ClusterID, settings), nil
}
