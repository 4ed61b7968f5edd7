package ownphp

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"iwx/lib/condition"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// startLimit is the time in which a unit that is starting gets its filter.
const startLimit = 10 * time.Second

const localHeadline = "the nodes do not see the file locks on {}"

// Watcher keeps the manager's drop-ins up to date, and reports the units whose locks do not hold.
type Watcher struct {
	Root     string
	Libexec  func() (string, error)
	Config   func() *conf.Config
	HasNodes func() bool
	Now      func() time.Time

	needsReload bool // systemd has not yet read a change of the drop-ins
}

// Find implements board.Find.
func (w *Watcher) Find(ctx context.Context, _ []condition.Condition) ([]condition.Condition, error) {
	if !Needed(w.Config()) {
		removed, err := removeDropIns(w.Root)
		if err != nil {
			return nil, err
		}
		return nil, w.reload(ctx, removed)
	}
	libexec, err := w.Libexec()
	if err != nil {
		return nil, err
	}
	units := installed(w.Root)
	changed, writeErr := writeDropIns(units, libexec)
	if err := w.reload(ctx, changed); err != nil {
		return nil, err
	}
	if writeErr != nil {
		return nil, writeErr
	}
	return w.conditions(units), nil
}

func (w *Watcher) reload(ctx context.Context, changed bool) error {
	if !changed && !w.needsReload {
		return nil
	}
	err := systemd.Do(ctx, "daemon-reload")
	w.needsReload = err != nil
	return err
}

func (w *Watcher) conditions(units []Unit) (list []condition.Condition) {
	var failing, local []string
	for _, unit := range units {
		if !unit.lacksFilter() || w.isStarting(unit) {
			continue
		}
		if unit.state() == orphaned {
			failing = append(failing, unit.Name)
			continue
		}
		if !w.HasNodes() {
			continue
		}
		if _, err := unit.startCommand(); err != nil {
			list = append(list, condition.Condition{
				Kind: condition.KindService, Item: unit.Name + " locks", State: "local only", Severity: condition.Warning,
				Detail: fmt.Sprintf("the nodes do not see its file locks, and iwx cannot add its filter: %v", err),
				Hint:   "see LOCKS in iwx-storage(7)", Headline: localHeadline,
			})
			continue
		}
		local = append(local, unit.Name)
	}
	if failing != nil {
		list = append(list, condition.Condition{
			Kind: condition.KindService, Item: "locks", State: "failing", Severity: condition.Failed,
			Detail: strings.Join(failing, " and ") + " cannot lock files, because iwx-locks was stopped",
			Hint:   restartHint(append(failing, local...)), Headline: "applications on {} cannot lock files",
		})
	} else if local != nil {
		list = append(list, condition.Condition{
			Kind: condition.KindService, Item: "locks", State: "local only", Severity: condition.Warning,
			Detail: "the nodes do not see the file locks of " + strings.Join(local, " and ") + ", which started without iwx-locks",
			Hint:   restartHint(local), Headline: localHeadline,
		})
	}
	return list
}

func restartHint(names []string) string {
	return "on the manager: systemctl restart " + strings.Join(names, " ")
}

func (w *Watcher) isStarting(unit Unit) bool {
	link, err := os.Lstat(unit.invocationLink())
	return err == nil && wait.Ago(link.ModTime(), w.Now()) < startLimit
}
