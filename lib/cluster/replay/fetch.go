package replay

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// ManagerClient sends requests to the manager. An error that wraps a *cluster.Refusal is an answer; any
// other means that there was none.
type ManagerClient interface {
	Poll(ctx context.Context, req *cluster.PollRequest) (*cluster.PollAnswer, error)
	Report(ctx context.Context, report *cluster.Report) error
	Tail(ctx context.Context, req *cluster.TailRequest) (*cluster.TailAnswer, error)
	Fence(ctx context.Context, proof *cluster.TailRequest) error
}

// Contacts saves whether the manager answers this node.
type Contacts interface {
	SaveAnswer(ctx context.Context, at time.Time, epoch, head uint64, orders cluster.Orders) error
	SaveSilent(ctx context.Context, at time.Time, reason, text, hint string) error
}

// Profile is the node's profile, which the manager sends beside the queue.
type Profile interface {
	Version() string                // of the last one received
	Receive(rev *converge.Revision) // called for each answer; nil: without a profile
	Status() converge.Status
	Changed() <-chan struct{} // receives when Status has changed
}

// Jobs runs the jobs of sites on this server while it has the manager's lease.
type Jobs interface {
	Ready() bool             // whether it can run them now
	Clock() time.Duration    // the time since the boot
	Lease(end time.Duration) // called for each answer, with the end of the lease by Clock; 0: there is none
}

const (
	// refusedWait is the wait before a refused request is sent again: a refusal
	// rarely ends soon by itself.
	refusedWait = 25 * time.Second

	// maxCost limits the time of a failed request that counts for the next pause. After a
	// manager hung, its nodes ask again within 10 s.
	maxCost = 5 * time.Second

	// dropWait is the pause before a node tries again to drop records, which it cannot do
	// while a command runs.
	dropWait = time.Second

	// saveEvery is the interval in which an unchanged contact is saved.
	saveEvery = 30 * time.Second
)

// newTries returns the pauses between failed requests.
func newTries() wait.Backoff {
	return wait.Backoff{First: 200 * time.Millisecond, Max: 4 * time.Second}
}

// Fetcher polls the manager, and passes the answers to a Replayer. The manager keeps each poll open
// until there is something new.
type Fetcher struct {
	Manager  ManagerClient
	Replayer *Replayer
	Contacts Contacts
	Profile  Profile                                  // nil: the node has none
	Jobs     Jobs                                     // nil: the node runs none
	Verify   func(p queue.Position, sig []byte) error // checks the log key's signature
	Instance string                                   // random, one for each run
	PollWait func() time.Duration
	Now      func() time.Time
	Log      *slog.Logger
	Handle   func(cluster.Orders) // called with changed orders when they are saved; may be nil
	Epoch    func(uint64)         // called with the manager's epoch, at the start and for each answer; may be nil

	orders     cluster.Orders // as last received
	handled    cluster.Orders // as last saved and passed to Handle
	position   queue.Position
	sig        []byte    // over position; nil: unknown
	epoch      uint64    // the highest of a manager
	lastAnswer time.Time // of the last answer, also to an earlier run; zero: none
	savedAt    time.Time
	lastError  string
	recovery   string // what to log when lastError ends
}

// Run polls until ctx is done.
func (f *Fetcher) Run(ctx context.Context) error {
	if err := f.begin(ctx); err != nil {
		return nil // the daemon ends
	}
	tries := newTries()
	for ctx.Err() == nil {
		began, pollWait := f.Now(), f.PollWait()
		switch {
		case f.savedAt.IsZero() || f.lastError != "":
			// After its start, and after a failed request, a node runs nothing before it has an answer.
			pollWait = 0
		case f.orders.Drop != 0:
			pollWait = dropWait
		}
		_, err := f.poll(ctx, pollWait)
		if err == nil {
			tries.Reset()
			continue
		}
		pause := tries.Failed(min(f.Now().Sub(began)-pollWait, maxCost))
		if refusalLasts(cluster.ReasonOf(err)) {
			pause = wait.Jitter(refusedWait)
		}
		_ = wait.Sleep(ctx, pause)
	}
	return nil
}

// refusalLasts reports whether the reason of a refusal probably remains for a while; "" is no refusal.
// After a replaced certificate, another process of this node is about to store the new one.
func refusalLasts(reason string) bool {
	return reason != "" && reason != cluster.RefusedFailed && reason != cluster.RefusedReplaced && reason != cluster.Distrusted
}

// Once polls until the node has received the whole log.
func (f *Fetcher) Once(ctx context.Context) error {
	if err := f.begin(ctx); err != nil {
		return err
	}
	for {
		more, err := f.poll(ctx, 0)
		if err != nil || !more {
			return err
		}
	}
}

// begin waits until the replayer has read the journal, and copies position, orders and epoch from it. That is
// no race: the replayer does not change these fields before the first delivery.
func (f *Fetcher) begin(ctx context.Context) error {
	if err := f.Replayer.WaitLoaded(ctx); err != nil {
		return err
	}
	f.position, f.orders, f.epoch = f.Replayer.position, f.Replayer.loaded.Orders, f.Replayer.loaded.Epoch
	f.handled, f.lastAnswer = f.orders, f.Replayer.loaded.AnsweredAt
	if f.Epoch != nil {
		f.Epoch(f.epoch)
	}
	if f.position.Seq > 0 {
		// The signature proves the position to a manager that has lost these records. Without it, the manager
		// waits for a page of this log.
		if page, err := f.Replayer.Journal.Signed(ctx, f.position.Seq); err == nil {
			f.sig = page.Sig
		}
	}
	return nil
}

// poll sends one poll, which the manager may keep open for wait, and delivers the answer. It also passes on
// the lease for jobs, and sends records that the manager asks for. more is true if the next poll has to
// follow at once.
func (f *Fetcher) poll(ctx context.Context, wait time.Duration) (more bool, err error) {
	version := ""
	if f.Profile != nil {
		version = f.Profile.Version()
	}
	req := &cluster.PollRequest{
		Instance: f.Instance,
		Version:  f.Replayer.Version,
		Protocol: cluster.Protocol,
		Position: cluster.WirePosition(f.position),
		Sig:      f.sig,
		Orders:   f.orders,
		Profile:  version,
		Wait:     wait.Milliseconds(),
	}
	sent := time.Duration(0)
	if f.Jobs != nil {
		req.Jobs, sent = f.Jobs.Ready(), f.Jobs.Clock()
	}
	var answer *cluster.PollAnswer
	err = panics.Try(f.Log, "poll of the manager", func() (err error) {
		if answer, err = f.Manager.Poll(ctx, req); err == nil {
			err = f.deliver(ctx, answer)
		}
		if err == nil && f.Jobs != nil {
			end := time.Duration(0)
			if req.Jobs && answer.Jobs > 0 { // the lease counts from when the request was sent
				end = sent + time.Duration(answer.Jobs)*time.Millisecond
			}
			f.Jobs.Lease(end)
		}
		if err == nil && f.orders.Tail != 0 {
			err = f.sendTail(ctx, f.orders.Tail)
		}
		return err
	})
	if ctx.Err() != nil {
		return false, ctx.Err()
	}
	if err == nil {
		return answer.More || answer.Again, nil
	}

	// Save and log why the poll has failed, when that changes.
	if err.Error() != f.lastError {
		f.lastError = err.Error()
		if answer == nil {
			f.Log.Warn("the manager is not responding to this node", "error", err)
			f.recovery = "the manager is responding again"
		} else {
			f.Log.Warn("cannot process the manager's response", "error", err)
			f.recovery = "the manager's responses can be processed again"
		}
		reason, hint := "", fault.HintOf(err)
		if refusal := (*cluster.Refusal)(nil); errors.As(err, &refusal) {
			if reason, hint = refusal.Reason, refusal.Hint; refusal.Planned {
				return false, err // The time of a switchover must not count toward the alert about a silent manager.
			}
		}
		if err := f.Contacts.SaveSilent(ctx, f.Now(), reason, f.lastError, hint); err != nil {
			f.Log.Error("cannot save the manager contact state", "error", err)
		}
	}
	return false, err
}

// deliver verifies an answer, passes it to the replayer, and saves the contact. It refuses a manager of an
// earlier epoch, and a page that does not verify.
func (f *Fetcher) deliver(ctx context.Context, answer *cluster.PollAnswer) error {
	page := answer.QueuePage()
	if known := max(f.epoch, f.position.Epoch); answer.Epoch < known {
		f.fence(ctx, answer.Epoch)
		return cluster.Refuse(cluster.Distrusted, "shut down the old manager; the restored one now runs the cluster",
			"the manager is in log epoch %d, but this node has seen epoch %d: an old manager has come back", answer.Epoch, known)
	}
	// The page has to follow from this node's log, and the cluster's log key must have signed it.
	if n := len(page.Records); n > 0 {
		err := page.Verify(f.position)
		if err == nil {
			err = f.Verify(page.Records[n-1].Position(), page.Sig)
		}
		if err != nil {
			return cluster.Refuse(cluster.Distrusted, "on the manager: iwx-cluster-setup status",
				"the log from the manager failed verification, so none of it was run: %v", err)
		}
	}
	if f.Epoch != nil {
		f.Epoch(answer.Epoch)
	}
	if f.Profile != nil {
		f.Profile.Receive(answer.Profile)
	}
	newOrders := answer.Orders != f.handled
	// Save the contact if anything is new, else only every saveEvery.
	mustSave := newOrders || answer.Epoch > f.epoch || f.lastError != "" || f.Now().Sub(f.savedAt) > saveEvery
	silence := time.Duration(0)
	if !f.lastAnswer.IsZero() {
		silence = f.Now().Sub(f.lastAnswer)
	}
	f.lastAnswer = f.Now()
	position, err := f.Replayer.Deliver(ctx, page, answer.Orders, silence)
	if err != nil {
		return err
	}
	if answer.Orders.Trouble != f.orders.Trouble {
		f.Log.Warn("the manager reported a change in this node's state", "trouble", answer.Orders.Trouble, "detail", answer.Orders.Detail)
	}
	if position != f.position {
		f.sig = page.Sig // nil after records were dropped
	}
	f.position, f.orders = position, answer.Orders
	if !mustSave {
		return nil
	}
	if err := f.Contacts.SaveAnswer(ctx, f.Now(), answer.Epoch, answer.Head, answer.Orders); err != nil {
		return err
	}
	if f.lastError != "" {
		f.Log.Info(f.recovery)
		f.Replayer.managerReturns.Add(1) // a restored manager has an old status, and old facts
		f.Replayer.managerBack.Set()
		f.Replayer.WakeReporter()
	}
	f.savedAt, f.lastError, f.epoch, f.handled = f.Now(), "", answer.Epoch, answer.Orders
	if newOrders && f.Handle != nil {
		f.Handle(answer.Orders)
	}
	return nil
}

// fence proves to a manager of the given, earlier epoch that another one has replaced it, with signed records
// of a later epoch. If this node has none yet, other nodes do that.
func (f *Fetcher) fence(ctx context.Context, epoch uint64) {
	if f.position.Epoch <= epoch {
		return
	}
	var page *queue.Page
	first, err := f.Replayer.Journal.EpochBegan(ctx) // its record has the time, which the manager compares
	if err == nil {
		page, err = f.Replayer.Journal.Signed(ctx, first)
	}
	if err == nil {
		err = f.Manager.Fence(ctx, &cluster.TailRequest{Instance: f.Instance, Page: cluster.WirePage(page.Records), Sig: page.Sig})
	}
	if err != nil && ctx.Err() == nil {
		f.Log.Warn("cannot notify the old manager that it was replaced", "error", err)
	}
}

// sendTail sends the manager the records that it lacks, from number first on, and then reports the
// attempts at them again: only the former manager has these. Each answer has the next record to
// send, which is an earlier one if the records do not follow from the manager's log.
func (f *Fetcher) sendTail(ctx context.Context, first uint64) error {
	lowest := first
	for from := first; ; {
		page, err := f.Replayer.Journal.Signed(ctx, from)
		if err != nil {
			return err
		}
		if len(page.Records) == 0 {
			before, err := f.Replayer.Journal.Before(ctx, lowest)
			if err == nil {
				f.Replayer.ReportAfter(before)
			}
			return err
		}
		answer, err := f.Manager.Tail(ctx, &cluster.TailRequest{Instance: f.Instance, Page: cluster.WirePage(page.Records), Sig: page.Sig})
		if err != nil {
			return err
		}
		from = answer.Next
		lowest = min(lowest, from)
	}
}
