package upkeep

import (
	"context"
	"slices"
	"time"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// probeEvery is how often a web server is probed while nothing suggests a fault. Each probe is a line in its log.
const probeEvery = time.Minute

// WebWatcher notices that the web server of the sites has stopped answering. Unlike the self-test, it needs no balancer.
type WebWatcher struct {
	Server *local.Server

	backlog bool // at the previous check
	probed  time.Time
	silent  time.Time // the start of the first probe that failed; zero after a success
}

// Find implements board.Find. It is called every second, and probes the web server only if that is due.
func (w *WebWatcher) Find(ctx context.Context, last []condition.Condition) ([]condition.Condition, error) {
	now := w.Server.Now()
	if w.probed.IsZero() {
		w.probed = now
	}
	isReported := len(last) > 0
	due := isReported || !w.silent.IsZero() || wait.Since(w.probed, now) >= probeEvery
	servers := lists.Filter(vhost.Find(w.Server.Root), (*vhost.Server).HasSites)
	hadBacklog := w.backlog
	w.backlog = slices.ContainsFunc(servers, (*vhost.Server).HasBacklog)
	lasting := hadBacklog && w.backlog // Every reload causes a brief one.
	if !due && !lasting {
		return nil, nil
	}
	w.probed = now
	for _, web := range servers {
		why, err := web.Probe(ctx)
		if err != nil {
			return nil, err
		}
		if why == "" {
			continue
		}
		if w.silent.IsZero() {
			w.silent = now
		}
		if !isReported && wait.Ago(w.silent, w.Server.Now()) < web.LongestPause() {
			return nil, nil
		}
		return []condition.Condition{{
			Kind: condition.KindWebServer, State: "does not answer", Severity: condition.Failed, Detail: why,
			Hint: "on {node}, check its error log, then run: systemctl restart " + web.Name,
		}}, nil
	}
	w.silent = time.Time{}
	return nil, nil
}
