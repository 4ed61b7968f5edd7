package converge_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"iwx/lib/converge"
)

// blocked is an applier that needs a lock of another process until free is closed.
type blocked struct {
	*world
	free chan struct{}
	met  chan struct{} // It gets a value when the applier has found the lock taken.
}

func (b blocked) Apply(ctx context.Context, item converge.Item) error {
	select {
	case <-b.free:
		return b.world.Apply(ctx, item)
	case b.met <- struct{}{}:
	default:
	}
	return fmt.Errorf("%w: another process is changing sites", converge.ErrBusy)
}

// A command that deletes an account has the lock of the sites, and then needs that of the profile for its mail.
func TestBusyApplierLetsACommandFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		applier := blocked{w, make(chan struct{}), make(chan struct{}, 1)}
		profileLock := make(chan struct{}, 1)
		c := w.converger()
		c.Appliers["mount"] = applier
		c.Lock = func(context.Context) (func(), error) {
			profileLock <- struct{}{}
			return func() { <-profileLock }, nil
		}
		go func() {
			<-applier.met
			profileLock <- struct{}{}
			close(applier.free)
			<-profileLock
		}()

		status, err := c.Converge(t.Context(), document("mount /a=1").Revision())
		if got := page(status); err != nil || got != "mount /a: applied" {
			t.Errorf("%s, %v", got, err)
		}
	})
}

func TestApplierThatStaysBusyFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		c := w.converger()
		c.Appliers["mount"] = blocked{world: w}
		status, err := c.Converge(t.Context(), document("mount /a=1").Revision())
		if got := page(status); err != nil || got != "mount /a: failed: busy: another process is changing sites" {
			t.Errorf("%s, %v", got, err)
		}
	})
}
