// Package preflight checks whether a server meets the requirements of iwx
// before anything is written on it.
//
// Host.Probes are the checks of one server, Balance.Probes those of load balancing.
// All checks are made, even after a failure.
//
// A probe changes nothing. At most it binds a port, or mounts a share of an external
// NFS server for a moment, in a directory of its own.
package preflight

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"iwx/lib/cluster/prereq"
)

// Probe makes a check. Run ignores a result that comes after its context has ended.
type Probe struct {
	Name string
	Run  func(ctx context.Context) Result
}

// Result is a Check without its name.
type Result struct {
	Status prereq.Status
	Detail string
	Remedy string
}

// Skip returns the result of a probe that does not apply.
func Skip(format string, args ...any) Result {
	return Result{Status: prereq.Skip, Detail: fmt.Sprintf(format, args...)}
}

// OK returns the result of a probe that has found nothing wrong.
func OK(format string, args ...any) Result {
	return Result{Status: prereq.OK, Detail: fmt.Sprintf(format, args...)}
}

// Warn returns the result for a fault that iwx can live with. remedy is the next command.
func Warn(remedy, format string, args ...any) Result {
	return Result{Status: prereq.Warn, Detail: fmt.Sprintf(format, args...), Remedy: remedy}
}

// Fail returns the result for a fault that iwx cannot live with. remedy is the next command.
func Fail(remedy, format string, args ...any) Result {
	return Result{Status: prereq.Fail, Detail: fmt.Sprintf(format, args...), Remedy: remedy}
}

// Run makes all probes at once and returns their checks in the same order. A probe that
// takes longer than limit becomes a warning, so that a hung mount does not hide the other
// results; its goroutine stays until the kernel returns.
func Run(ctx context.Context, probes []Probe, limit time.Duration) []prereq.Check {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	checks := make([]prereq.Check, len(probes))
	var probing sync.WaitGroup
	for i, p := range probes {
		probing.Go(func() { checks[i] = p.check(ctx) })
	}
	probing.Wait()
	return checks
}

// check runs the probe. When ctx ends, it leaves a probe that hangs behind.
func (p Probe) check(ctx context.Context) prereq.Check {
	done := make(chan Result, 1)
	go func() { done <- p.Run(ctx) }()
	var r Result
	select {
	case r = <-done:
	case <-ctx.Done():
		if errors.Is(ctx.Err(), context.Canceled) { // After Ctrl-C, let the probe remove its test mounts.
			select {
			case r = <-done:
				done <- r
			case <-time.After(3 * time.Second):
			}
		}

		// Both may be ready: prefer the result.
		select {
		case r = <-done:
		default:
			r = Warn("", "timed out waiting for a response")
		}
	}
	return prereq.Check{Name: p.Name, Status: r.Status, Detail: r.Detail, Remedy: r.Remedy}
}
