package unit

import (
	"context"
	"fmt"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// WorkersService is the service of a server's channel that calls TryWorkers.
const WorkersService = "site-workers"

// WorkersRequest names some workers of a site.
type WorkersRequest struct {
	Domain string   `json:"domain"`
	Names  []string `json:"names"`
}

// WorkersResult is empty if the workers have started.
type WorkersResult struct {
	Failures []string `json:"failures,omitempty"` // one for each worker that cannot start
	Unknown  string   `json:"unknown,omitempty"`  // why there is no verdict
}

// TryWorkers waits until each of the workers has started on this server or has failed to. A worker that is down starts
// at once, since its files may have been repaired. It also waits for this server's lease, which may be on its way.
func (u Units) TryWorkers(ctx context.Context, request WorkersRequest) WorkersResult {
	result, err := u.tryWorkers(ctx, request)
	if err != nil {
		result.Unknown = fault.Message(err)
	}
	return result
}

func (u Units) tryWorkers(ctx context.Context, request WorkersRequest) (result WorkersResult, err error) {
	const every = 100 * time.Millisecond
	if _, err := site.ParseDomain(request.Domain); err != nil {
		return result, err
	}
	var stored *Site
	err = wait.Soon(ctx, every, func() (_ bool, err error) {
		stored, err = u.Read(request.Domain)
		return u.HasLease(stored != nil && stored.ManagerOnly), err
	})
	if err != nil {
		return result, err
	}
	if err := u.load(ctx, []string{request.Domain}); err != nil {
		return result, err
	}
	for _, name := range request.Names {
		copies := stored.copiesOf(name)
		if copies == nil {
			return result, fmt.Errorf("it does not have worker %.50q yet", name)
		}
		var failure string
		err := wait.Soon(ctx, every, func() (decided bool, _ error) {
			failure, decided = u.verdict(request.Domain, copies)
			return decided, nil
		})
		if err != nil {
			return result, err
		}
		if failure != "" {
			result.Failures = append(result.Failures, failure)
		}
	}
	return result, nil
}

// copiesOf returns the names of the services of a worker. s may be nil.
func (s *Site) copiesOf(worker string) (services []string) {
	if s == nil {
		return nil
	}
	for _, svc := range s.Workers {
		if svc.Own.Name == worker {
			services = append(services, svc.Name)
		}
	}
	return services
}

// verdict returns the failure of a worker's copies. The first trial that ends decides, since the other copies may be
// waiting for their predecessors to finish a long job.
func (u Units) verdict(domain string, copies []string) (failure string, decided bool) {
	for _, service := range copies {
		state := u.ProgramState(domain, service)
		if state.OnTrial {
			continue
		}
		if state.Failure != "" {
			return state.Failure, true
		}
		decided = true
	}
	return "", decided
}
