package upkeep

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// probeEvery is how often a web server is probed while nothing suggests a fault. Each probe is a line in its log.
const probeEvery = time.Minute

// WebWatcher notices that the web server of the sites has stopped answering. Unlike the self-test, it needs no balancer.
// It keeps the reason in the file WebSilent, from which the status and a node's report take it.
type WebWatcher struct {
	Server  *local.Server
	Log     *slog.Logger
	Changed func() // is called when the file has changed; may be nil

	backlog bool // at the previous check
	probed  time.Time
	silent  time.Time // the start of the first probe that failed; zero after a success
}

// Check probes the web server if that is due. The daemon calls it every second.
func (w *WebWatcher) Check(ctx context.Context) error {
	now := w.Server.Now()
	if w.probed.IsZero() {
		w.probed = now
	}
	noted := atomicfile.Exists(w.Server.WebSilent)
	due := noted || !w.silent.IsZero() || wait.Since(w.probed, now) >= probeEvery
	servers := lists.Filter(vhost.Find(w.Server.Root), (*vhost.Server).HasSites)
	hadBacklog := w.backlog
	w.backlog = slices.ContainsFunc(servers, (*vhost.Server).HasBacklog)
	lasting := hadBacklog && w.backlog // Every reload causes a brief one.
	if !due && !lasting {
		return nil
	}
	w.probed = now
	for _, web := range servers {
		why, err := web.Probe(ctx)
		if err != nil {
			return err
		}
		if why == "" {
			continue
		}
		if w.silent.IsZero() {
			w.silent = now
		}
		if noted || wait.Ago(w.silent, w.Server.Now()) < web.LongestPause() {
			return nil
		}
		w.Log.Error("the web server does not answer", "error", why)
		defer w.announce()
		return atomicfile.WriteJSON(w.Server.WebSilent, site.SilentWeb{Name: web.Name, Why: why})
	}
	w.silent = time.Time{}
	if !noted {
		return nil
	}
	w.Log.Info("the web server answers again")
	defer w.announce()
	return atomicfile.Remove(w.Server.WebSilent)
}

func (w *WebWatcher) announce() {
	if w.Changed != nil {
		w.Changed()
	}
}
