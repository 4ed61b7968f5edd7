package mirror

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"iwx/lib/cluster/standby/changes"
	"iwx/lib/desired"
)

func TestJournalStaysOpenWhileTheClusterIsUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Shares{Cluster: func() *desired.Cluster { return nil }, open: map[string]*changes.Journal{"/srv/iwx": {}}}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		if err := s.Watch(ctx); err != nil || len(s.open) != 1 {
			t.Errorf("got error %v and %d journals, want no error and 1 journal", err, len(s.open))
		}
	})
}
