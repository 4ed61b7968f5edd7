package users

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/shareduser"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// How long a node waits before it tries an account again.
const (
	retryAfter     = time.Minute
	retryProcesses = 3 * time.Second // if only processes are in the way
)

const conflictRemedy = "give the other account a free ID or name with usermod or groupmod, or delete it"

// stateWaiting is the state of the condition for users that wait for their UIDs.
const stateWaiting = "waiting"

// Keeper repairs the shared users on a node, and reports those that the node cannot have.
type Keeper struct {
	Server  *local.Server
	Status  func() cluster.Status
	Changed func() // is called when Count changes

	count atomic.Int64

	mu        sync.Mutex
	isStopped bool
	done      uint64
	order     uint64 // the last one in the log
	stamp     string
	checked   time.Time
}

// Count returns the number of users that follow the manager on this node.
func (k *Keeper) Count() int { return int(k.count.Load()) }

// Stop ends the repairs, on a node that is leaving its cluster. It waits for a round that is under way.
func (k *Keeper) Stop() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.isStopped = true
}

// Find is the daemon's round.
func (k *Keeper) Find(ctx context.Context, last []condition.Condition) (_ []condition.Condition, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.isStopped {
		return nil, nil
	}
	status, store := k.Status(), k.Server.Store
	hasNewOrder := false
	if status.Done != k.done {
		order, err := store.LastUserOrder(ctx)
		if err != nil {
			return nil, err
		}
		hasNewOrder, k.order = order > k.done || status.Done < k.done, order
	}
	if k.order == 0 && len(last) == 0 && k.Count() == 0 {
		k.done = status.Done
		return nil, nil
	}
	stamp := shareduser.Stamp(k.Server.Root)
	if !hasNewOrder && stamp == k.stamp && !k.isRetryDue(last) {
		k.done = status.Done
		return last, nil
	}
	if status.Running != 0 || status.State == cluster.StateReplaying {
		return last, nil // A command may be changing accounts itself.
	}
	err = converge(ctx, k.Server, status.Done)
	if err != nil && !errors.Is(err, shareduser.ErrDamaged) {
		return nil, err
	}
	k.done, k.stamp, k.checked = status.Done, stamp, k.Server.Now()
	if err != nil {
		return []condition.Condition{{
			Kind: condition.KindUsers, State: "damaged", Severity: condition.Warning,
			Detail: fault.Message(err), Hint: "on {node}, " + damageRemedy,
		}}, nil
	}
	if err := k.noteFollowers(ctx); err != nil {
		k.stamp = ""
		return nil, err
	}
	rows, err := store.OpenSharedUsers(ctx)
	return conditionsOf(rows), err
}

func (k *Keeper) isRetryDue(last []condition.Condition) bool {
	if len(last) == 0 {
		return false
	}
	pause := retryAfter
	if last[0].State == stateWaiting {
		pause = retryProcesses
	}
	return wait.Since(k.checked, k.Server.Now()) >= pause
}

// noteFollowers tells passwd(1) and the manager which users follow on this node.
func (k *Keeper) noteFollowers(ctx context.Context) error {
	names, err := k.Server.Store.FollowingUsers(ctx)
	if err != nil {
		return err
	}
	if err := shareduser.RefusePasswd(k.Server.Root, names); err != nil {
		return err
	}
	if count := int64(len(names)); k.count.Swap(count) != count {
		k.Changed()
	}
	return nil
}

// conditionsOf returns the conditions for the accounts that a node cannot have, first that for the users who wait.
func conditionsOf(rows []shareduser.Row) (list []condition.Condition) {
	var waiting, uids, passwords, others []string
	for _, row := range rows {
		if row.IsWaiting() {
			waiting, uids = append(waiting, row.Problem), append(uids, fmt.Sprint(row.ID))
		} else if row.LacksPassword() {
			passwords = append(passwords, row.Problem)
		} else if row.Problem != "" {
			others = append(others, row.Problem)
		}
	}
	add := func(state string, problems []string, hint string) {
		list = append(list, condition.Condition{
			Kind: condition.KindUsers, State: state, Severity: condition.Warning,
			Detail: human.JoinAtMost(problems, 3), Covers: strings.Join(problems, "\n"), Hint: hint,
		})
	}
	if waiting != nil {
		add(stateWaiting, waiting, "on {node}, end them, since they can read the new user's files: pkill -u "+strings.Join(uids, ","))
	}
	if others != nil {
		add("incomplete", append(others, passwords...), "on {node}, "+conflictRemedy)
	} else if passwords != nil {
		add("incomplete", passwords, "on the manager: iwx-node users push")
	}
	return list
}

func problemsOf(rows []shareduser.Row) (problems []string) {
	for _, row := range rows {
		if row.Problem != "" {
			problems = append(problems, row.Problem)
		}
	}
	return problems
}
