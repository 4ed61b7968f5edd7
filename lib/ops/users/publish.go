package users

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"iwx/lib/condition"
	"iwx/lib/converge/storage"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/shareduser"
	"iwx/lib/state"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

const (
	// recordsPerOrder keeps the password hashes of an order within one answer of the manager.
	recordsPerOrder = 2000

	// settleTime is how long the files must stay unchanged, since an editor may rewrite one in place.
	settleTime = 100 * time.Millisecond

	// restTime is how long the daemon trusts its signs.
	restTime = 15 * time.Second

	// runGrace is how long a command of iwx-queue run may take to reach the queue before the changes that it has made.
	runGrace = 5 * time.Second
)

const damageRemedy = "restore the file, perhaps from its last copy, such as /etc/passwd-; or correct it with pwck or grpck"

// Publisher queues the changes of the manager's users.
type Publisher struct {
	Server *local.Server

	// Only the daemon sets these.
	Switching func() bool
	Head      func() queue.Position // of the log, without a query

	published map[string]shareduser.Record // by key
	last      uint64                       // the order up to which published is complete
	seen      *shareduser.Files            // the accounts at the last comparison
	seenStamp string
	settled   signs // at the last round that has left nothing to do
	settledAt time.Time
}

// signs has what tells the daemon, without a query, that it may have work.
type signs struct {
	stamp  string
	head   queue.Position
	config *conf.Config
}

// Publish queues the changes that the daemon has not seen yet, so that they precede the caller's own entries.
func Publish(ctx context.Context, server *local.Server) error {
	_, err := (&Publisher{Server: server}).publish(ctx)
	return err
}

// Find is the daemon's round. It queues the changes, and returns a condition for those that are held back.
func (p *Publisher) Find(ctx context.Context, last []condition.Condition) ([]condition.Condition, error) {
	if p.Switching() {
		return last, nil
	}
	if p.settledAt.IsZero() { // This server may have been a node until now.
		if err := shareduser.RefusePasswd(p.Server.Root, nil); err != nil {
			return nil, err
		}
	}
	now := signs{shareduser.Stamp(p.Server.Root), p.Head(), p.Server.LatestConfig()}
	if now == p.settled && wait.Since(p.settledAt, p.Server.Now()) < restTime {
		return last, nil
	}
	review, err := p.publish(ctx)
	if errors.Is(err, shareduser.ErrDamaged) {
		review, err = state.UserReview{Stamp: now.stamp, Damage: []string{err.Error()}}, nil
	}
	if err != nil {
		return nil, err
	}
	if review.Stamp == now.stamp || review.Scope == nil { // Without a scope, users do not follow.
		p.settled, p.settledAt = now, p.Server.Now()
	}
	var list []condition.Condition
	add := func(state, detail, hint string) {
		list = append(list, condition.Condition{
			Kind: condition.KindUsers, State: state, Severity: condition.Warning, Detail: detail, Hint: hint,
		})
	}
	if review.Damage != nil {
		add("damaged", "no change of a user reaches the nodes: "+human.JoinAtMost(review.Damage, 3), damageRemedy)
	}
	if review.Discarded {
		add("unconfirmed", "entries of the nodes were discarded, so this manager holds back all changes of users",
			"check the users and passwords on this server, then run: iwx-node users push")
	} else if review.Unconfirmed != nil {
		names := human.JoinAtMost(review.Unconfirmed, 5)
		add("unconfirmed", "this manager may be behind or have lost users, so it holds back the changes of "+names+
			"; all other users wait too",
			"iwx-node users push --dry-run\nif the nodes are right: iwx-node users pull\nif this server is: iwx-node users push")
	}
	return list, nil
}

// currentScope returns the scope by this program's settings.
func currentScope(server *local.Server) *shareduser.Scope {
	config := server.LatestConfig()
	scope := &shareduser.Scope{Shares: config.Storage.Paths()}
	scope.FirstSiteUID, scope.LastSiteUID = config.Site.UIDs()
	return scope
}

// isDue returns the last review, and whether anything has changed since.
func (p *Publisher) isDue(ctx context.Context) (state.UserReview, bool, error) {
	store := p.Server.Store
	if isOn, err := store.SharesUsers(ctx); err != nil || !isOn {
		return state.UserReview{}, false, err
	}
	review, err := store.UserReview(ctx)
	if err != nil {
		return review, false, err
	}
	epoch, err := store.Epoch(ctx)
	if err != nil {
		return review, false, err
	}
	// A tool goes by the daemon's scope, since its own settings may not be in effect yet.
	isRescoped := review.Scope == nil || p.Switching != nil && !reflect.DeepEqual(review.Scope, currentScope(p.Server))
	if isRescoped {
		review.Scope, p.seen = currentScope(p.Server), nil
	}
	isTakenOver := max(review.Epoch, 1) != epoch
	return review, isRescoped && review.Stamp != "" || isTakenOver || review.Stamp != shareduser.Stamp(p.Server.Root), nil
}

// isSettled reports whether the daemon should look at the files now.
func (p *Publisher) isSettled(ctx context.Context) (bool, error) {
	running, err := p.Server.Store.HeldCommands(ctx)
	if err != nil {
		return false, err
	}
	if slices.ContainsFunc(running, func(h state.Held) bool { return wait.Since(h.At, p.Server.Now()) < runGrace }) {
		return false, nil
	}
	stamp := shareduser.Stamp(p.Server.Root)
	if err := wait.Sleep(ctx, settleTime); err != nil {
		return false, err
	}
	return stamp == shareduser.Stamp(p.Server.Root), nil
}

func (p *Publisher) publish(ctx context.Context) (state.UserReview, error) {
	review, isDue, err := p.isDue(ctx)
	if err != nil || !isDue {
		return review, err
	}
	if p.Switching != nil {
		if isSettled, err := p.isSettled(ctx); err != nil || !isSettled {
			return review, err
		}
	}
	held, err := lock(ctx, p.Server)
	if err != nil {
		return review, err
	}
	defer held.Close()
	if review, isDue, err = p.isDue(ctx); err != nil || !isDue {
		return review, err
	}
	found, err := p.compare(ctx, review, true)
	if err != nil {
		return review, err
	}
	if found.isBlocked() {
		found.changes = nil
	}
	if found.changes != nil && p.Server.Store.MayAppend(ctx) != nil {
		found.review.Stamp, found.changes = "", nil // They follow once the nodes are back, which has its own condition.
	}
	if found.changes == nil {
		if reflect.DeepEqual(found.review, review) {
			return review, nil
		}
		return found.review, p.Server.Store.SetUserReview(ctx, found.review)
	}
	_, err = p.queue(ctx, shareduser.Order{Records: found.changes}, found.review)
	return found.review, err
}

// queue appends an order to the baseline, in as many entries as it needs, and returns the number of the last.
func (p *Publisher) queue(ctx context.Context, order shareduser.Order, review state.UserReview) (uint64, error) {
	var drafts []state.Draft
	for rest := order.Records; drafts == nil || len(rest) > 0; {
		part := shareduser.Order{Records: rest[:min(len(rest), recordsPerOrder)]}
		if rest = rest[len(part.Records):]; len(rest) == 0 {
			part.All = order.All
		}
		draft, err := p.draft(part)
		if err != nil {
			return 0, err
		}
		drafts = append(drafts, draft)
	}
	// A node would cache the server's refusal of a new member, so the server has to know first.
	_ = storage.ForgetGroups(p.Server.Root) // GroupCache reports a failure.
	first, err := p.Server.Store.AppendUserOrders(ctx, drafts, review)
	if err != nil {
		return 0, err
	}
	p.Server.Poke()
	p.last = first.Seq + uint64(len(drafts)) - 1
	for _, record := range order.Records {
		p.published[record.Key()] = record
	}
	return p.last, nil
}

func (p *Publisher) draft(order shareduser.Order) (state.Draft, error) {
	text, err := json.Marshal(order)
	if err != nil {
		return state.Draft{}, err
	}
	names := lists.Unique(lists.Map(order.Records, func(r shareduser.Record) string { return r.Name }))
	if len(names) > 3 {
		names = append(names[:3], fmt.Sprintf("+%d", len(names)-3))
	}
	command := &queue.Command{
		Argv: append(shareduser.Argv(), names...), Dir: "/", Umask: 0o022, Stdin: text, Rerun: true,
		Timeout: p.Server.LatestConfig().Queue.Timeout, QueuedAt: p.Server.Now(), QueuedBy: p.Server.Operator(),
	}
	body, err := command.Encode()
	return state.Draft{Kind: queue.KindCommand, Targets: queue.Targets{Scope: queue.ScopeBaseline}, Body: body}, err
}
