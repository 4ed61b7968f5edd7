package state

import (
	"crypto/sha256"
	"database/sql"
	"encoding/hex"
	"errors"
	"maps"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/lb"
	"iwx/lib/queue"
	"iwx/lib/sys/lists"
)

// identifyServers completes migration 39 on a manager. Until schema 38, a manager had no ID, and a server got a new one
// whenever it became a node. The result depends only on the state, so a manager and its backups agree.
func (t *tx) identifyServers() error {
	id, err := t.identity()
	if errors.Is(err, ErrNotSetUp) {
		return nil
	}
	if err != nil || id.Role != cluster.RoleManager {
		return err
	}
	if err := t.resumePromoted(id); err != nil {
		return err
	}
	if err := t.beginFirstTerm(id); err != nil {
		return err
	}
	if err := t.findRuns(); err != nil {
		return err
	}
	return t.repairPolicies()
}

// resumePromoted gives a manager that was once the standby the ID that it had then.
func (t *tx) resumePromoted(id *cluster.Identity) error {
	former, err := first(t.nodes(`WHERE name = ?1 AND machine_id = ?2 AND (ended_by = 'the promotion of ' || ?1 OR `+belongs+`)
		ORDER BY joined_at DESC`, id.Name, id.MachineID))
	if err != nil || former == nil {
		return err
	}
	// The record that began the epoch names the promotion. Otherwise, the last epoch is the best guess.
	var epoch, since uint64
	err = t.row(`SELECT epoch.epoch, since FROM epoch LEFT JOIN log ON log.seq = since
		ORDER BY coalesce(instr(body, CAST('promot' AS BLOB)), 0) > 0 DESC, epoch.epoch DESC LIMIT 1`, nil, []any{&epoch, &since})
	if err != nil {
		return err
	}
	if err := t.exec(`INSERT INTO term VALUES (?, ?)`, epoch, former.ID); err != nil {
		return err
	}
	err = t.exec(`UPDATE node SET membership = 'manager' WHERE id = ? AND membership = 'deleted'`, former.ID)
	if err != nil {
		return err
	}
	// Its last report may be older than its last attempt. Only a queue that had stopped is certain to be behind.
	backlog := Backlog{Start: former.Start, Seen: since - 1}
	if former.Paused || former.Halted() {
		backlog.Seen = former.Status.Done
	}
	return t.setBacklog(backlog)
}

// findRuns fills the table ran_on_manager. iwx-queue run queues its entry in one transaction with a change of the state,
// and iwx-queue add does not. Where the log no longer shows which it was, the entry counts as run, so that nothing runs
// twice.
func (t *tx) findRuns() error {
	var runs []uint64
	err := t.each(`SELECT entry.seq, next.seq IS NOT NULL, next.body, entry.seq < coalesce((SELECT min(seq) FROM log WHERE `+isChange+`), entry.seq + 1)
		FROM (SELECT seq FROM log WHERE kind = 1 AND erased = 0 AND NOT `+isChange+`) entry
		LEFT JOIN log next ON next.seq = entry.seq + 1 AND next.`+isChange, nil, func(r *sql.Rows) error {
		var seq uint64
		var changeFollows, beforeChanges bool
		var change sql.RawBytes
		if err := r.Scan(&seq, &changeFollows, &change, &beforeChanges); err != nil {
			return err
		}
		sealed, err := queue.DecodeSealed(change)
		isUnrelated := err == nil && (sealed.State || sealed.Records == 1)
		if beforeChanges || changeFollows && !isUnrelated {
			runs = append(runs, seq)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return t.exec(`INSERT INTO ran_on_manager SELECT value FROM json_each(?) WHERE value IS NOT NULL`, jsonText{runs})
}

// repairPolicies returns weights and memberships to the servers that lost them together with an earlier ID.
func (t *tx) repairPolicies() error {
	current, err := pairs[string, string](t, `SELECT name, id FROM node WHERE `+belongs+` OR membership = 'manager'`)
	if err != nil {
		return err
	}
	lost, err := pairs[string, string](t, `SELECT id, name FROM node WHERE membership = 'deleted'
		AND (ended_by = 'the promotion of ' || name OR ended_by = 'joining again without its state')`)
	if err != nil {
		return err
	}
	// A manager that was replaced and has not rejoined yet had this in place of an ID.
	const replacedSuffix = "(replaced)"
	replaced, err := all(t, column[string], `SELECT name FROM former_manager WHERE listed`)
	if err != nil {
		return err
	}
	id, err := t.identity()
	if err != nil {
		return err
	}
	for _, name := range replaced {
		lost[name+replacedSuffix] = name
		if current[name] != "" {
			continue
		}
		sum := sha256.Sum256([]byte(id.ClusterID + name))
		current[name] = hex.EncodeToString(sum[:13])
		if err := t.addManager(current[name], name, id.SetupAt); err != nil {
			return err
		}
	}

	var stored lb.Setup
	err = t.readPools(&stored)
	if err != nil || len(stored.Policies) == 0 {
		return err
	}
	for _, old := range slices.Sorted(maps.Keys(lost)) {
		if server := current[lost[old]]; server != "" {
			renameServer(stored.Policies, old, server)
		}
	}
	return t.savePools(stored.ForManager(id.NodeID).ForStorage(id.NodeID, stored))
}

// renameServer replaces a server's ID in the weights and members of policies. A weight under the new ID is kept.
func renameServer(policies []lb.Policy, from, to string) {
	for i := range policies {
		policy := &policies[i]
		weight, given := policy.Weights[from]
		delete(policy.Weights, from)
		if _, hasOwn := policy.Weights[to]; given && !hasOwn {
			policy.Weights[to] = weight
		}
		if index := slices.Index(policy.Only, from); index >= 0 {
			policy.Only[index] = to
			policy.Only = lists.Unique(policy.Only)
		}
	}
}
