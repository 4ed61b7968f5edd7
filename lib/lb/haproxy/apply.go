package haproxy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/converge/firewall"
	"iwx/lib/lb"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// Time limits for HAProxy.
const (
	checkLimit = time.Minute      // reading a configuration
	loadLimit  = time.Minute      // until a new worker answers
	endLimit   = 30 * time.Second // until an old worker has ended
)

// Apply implements lb.Engine. It changes servers at once, without a reload. It changes services
// together, with one reload, after HAProxy has accepted the new configuration. It leaves out services
// whose port another program uses, and names them in the error. Without operations, it writes the
// configuration if an earlier call could not.
func (e *Engine) Apply(ctx context.Context, ops []lb.Operation) error {
	e.changing.Lock()
	defer e.changing.Unlock()
	if len(ops) == 0 && !e.unsaved {
		return nil
	}

	// If the operations only delete servers, take these out first: reading HAProxy's state takes long with
	// many servers. With other operations, that could leave a pool empty for a moment. Errors are ignored
	// here, because the loop below repeats the commands and reports them.
	if !slices.ContainsFunc(ops, func(op lb.Operation) bool { return op.Verb != lb.DeleteServer }) {
		const together = 25 // in one line, of which HAProxy takes 16 KiB: each has up to some 400 bytes
		for batch := range slices.Chunk(ops, together) {
			var commands []string
			for _, op := range batch {
				s := realServer{key: op.Key, name: serverName(op.Addr, op.Real)}
				commands = append(commands, s.retireCommands())
			}
			_, _ = e.stats.ask(ctx, strings.Join(commands, "; "))
		}
	}

	current, err := e.observe(ctx)
	if err != nil {
		return err
	}
	// Compute the table after the operations. Change the servers of existing services in the running worker.
	want := current.table()
	mustReload := false // an existing service is added again, perhaps with other servers
	for _, op := range ops {
		want.Apply(op)
		if v, there := current.services[op.Key]; there {
			mustReload = mustReload || op.Verb == lb.AddService
			if err := e.changeServer(ctx, &current, op, v); err != nil {
				return err
			}
		}
	}

	// Drop the servers that had connections when they were deleted, if they now have none. A server
	// that stays does no harm.
	for _, s := range current.servers {
		if s.isDeleted() {
			_ = e.dropServer(ctx, s)
		}
	}

	// Leave out new services whose port another program uses: HAProxy would not start at all.
	var failed []error
	for _, key := range slices.SortedFunc(maps.Keys(want), netip.AddrPort.Compare) {
		at := want[key].Listener(key)
		if v, ours := current.services[key]; ours && v.Listener(key) == at {
			continue
		}
		// As HAProxy does: with SO_REUSEPORT a worker listens beside the one before it.
		if err := sockets.TryBind(ctx, at, unix.SO_REUSEPORT); errors.Is(err, unix.EADDRINUSE) {
			err := fault.New(fault.Failed, "%s: another program on this server uses port %d", want[key].Name, at.Port())
			failed = append(failed, fault.Hint(err, "ss -ltnp 'sport = :%d'", at.Port()))
			delete(want, key)
		}
	}
	err = e.settle(ctx, current, want, mustReload || current.wrongID)
	if chains := diversion(want); err == nil && chains != diversion(current.services) {
		err = firewall.Diverted.Put(ctx, chains)
	}
	return errors.Join(append(failed, err)...)
}

// changeServer adds, edits or deletes a server of the service v in the running worker, through its socket. It
// ignores operations on services. Repeating it is safe.
func (e *Engine) changeServer(ctx context.Context, running *worker, op lb.Operation, v lb.Virtual) error {
	var s realServer
	i := slices.IndexFunc(running.servers, func(s realServer) bool { return s.key == op.Key && s.addr == op.Addr })
	if i >= 0 {
		s = running.servers[i]
	}
	switch {
	case op.Verb == lb.DeleteServer && i >= 0:
		// Its connections go on. If it has any, a later Apply drops it.
		if err := e.stats.do(ctx, s.retireCommands()); err != nil {
			return err
		}
		return e.dropServer(ctx, s)
	case op.Verb != lb.AddServer && op.Verb != lb.EditServer:
		return nil
	case i < 0:
		// A new server is in maintenance until it gets its weight.
		s = realServer{key: op.Key, addr: op.Addr, name: serverName(op.Addr, op.Real), weight: op.Real.Weight, maint: true}
		values := serverValues(op.Addr, v, op.Real)
		if hasIDs(v) {
			// The ID is in use if the same server still has another address or port here.
			taken := lb.ServerIDs{}
			for _, other := range running.servers {
				taken[other.id] = taken[other.id] || other.key == op.Key
			}
			s.id = taken.Take(op.Real.Name)
			running.wrongID = running.wrongID || s.id != lb.ServerIDs{}.Take(op.Real.Name)
			values += " id " + strconv.Itoa(s.id)
		}
		if running.addsNoChecks {
			values = strings.Replace(values, watch, "", 1)
		}
		if err := e.stats.do(ctx, experimental+"add server "+s.path()+" "+values, "New server registered"); err != nil {
			return err
		}
		running.servers = append(running.servers, s)
		if !running.addsNoChecks {
			if err := e.stats.do(ctx, "enable health "+s.path()); err != nil {
				return err
			}
		}
	}
	// Set the weight. A drained server (weight 0) goes into maintenance: in HAProxy's state "drain",
	// persistent clients would still connect.
	state, weight := "set server "+s.path()+" state ", fmt.Sprintf("set server %s weight %d", s.path(), op.Real.Weight)
	if op.Real.Weight == 0 {
		return e.stats.do(ctx, state+"maint; "+weight)
	}
	return e.stats.do(ctx, weight+"; "+state+"ready")
}

// experimental lets HAProxy 2.4 add or delete a server. Later versions ignore it.
const experimental = "experimental-mode on; "

// dropServer removes a server in maintenance, unless it has connections. HAProxy 2.4 keeps those of its
// configuration until the next reload.
func (e *Engine) dropServer(ctx context.Context, s realServer) error {
	return e.stats.do(ctx, experimental+"del server "+s.path(), "Server deleted", "Server still has connections", "Only servers added at runtime")
}

// settle makes HAProxy serve the table want: it writes the configuration, and starts, reloads or stops HAProxy
// as needed. current is the worker as the caller has observed it; the caller has changed its servers already.
// With mustReload, settle reloads even if the services are unchanged.
func (e *Engine) settle(ctx context.Context, current worker, want lb.Table, mustReload bool) error {
	switch {
	case len(want) == 0 && !current.running:
		return nil
	case len(want) == 0:
		// Take no new connections. The instance ends with the last that it has.
		if err := atomicfile.Remove(e.config); err != nil {
			return err
		}
		if err := e.runner.stopGracefully(ctx); err != nil {
			return err
		}
		return pollUntil(ctx, endLimit, "haproxy is still accepting connections", e.runner.hint(), func(ctx context.Context) (bool, error) {
			_, err := e.stats.ask(ctx, "show info")
			return errors.Is(err, errNotRunning), nil
		})
	}
	// The mark is a hash of the configuration without the servers. If the worker has the same mark, it needs no
	// reload, and the file is only saved for the next start.
	text := e.configText(want)
	mark := markOf(text)
	if current.running && !mustReload && mark == current.mark {
		err := atomicfile.Write(e.config, []byte(text), 0o600)
		e.unsaved = err != nil
		return err
	}
	program, err := e.program()
	if err != nil {
		return err
	}
	if err := e.checkDraft(ctx, program, text); err != nil {
		return err
	}
	if current.running {
		return e.reload(ctx, mark)
	}

	// Ask again: on an overloaded server, the HAProxy that an earlier pass has started may have come up during
	// the check. Ask the master first: in the other order, a starting instance could seem to have no worker.
	if _, err := e.master.status(ctx); !errors.Is(err, errNotRunning) {
		if err != nil {
			return err // it does not answer yet
		}
		if _, err := e.stats.ask(ctx, "show info"); err == nil {
			return e.reload(ctx, mark)
		} else if !errors.Is(err, errNotRunning) {
			return err
		}
		// No worker listens: the instance only finishes its last connections, and would be in the way.
		if err := e.runner.end(ctx); err != nil {
			return err
		}
	}
	if err := e.installDraft(); err != nil {
		return err
	}
	if err := e.runner.start(ctx); err != nil {
		return err
	}
	return e.await(ctx, mark, nil)
}

// Available returns an error unless a supported version of HAProxy is installed on the server of paths.
// With bySite, it must support that scheduler.
func Available(paths host.Paths, bySite bool) error {
	program, err := layoutAt(paths).program()
	if err != nil {
		return err
	}
	ctx, cancel := fault.WithTimeout(context.Background(), answerLimit, program+" -v")
	defer cancel()
	out, err := command.Output(ctx, program, "-v")
	if err != nil {
		return err
	}
	return CheckVersion(out, bySite)
}

// versionPattern matches the version in the output of haproxy -v, and in the answer to "show info".
var versionPattern = input.Pattern(`(?m)(?:[Vv]ersion:? )(\d+)\.(\d+)`)

// olderThan reports whether text names a version of HAProxy before 2.minor. Without a version, it returns
// false.
func olderThan(text string, minor int) bool {
	found := versionPattern().FindStringSubmatch(text)
	if found == nil {
		return false
	}
	major, _ := strconv.Atoi(found[1])
	n, _ := strconv.Atoi(found[2])
	return major < 2 || major == 2 && n < minor
}

// CheckVersion fails if text, the output of haproxy -v, names a version before 2.4: those cannot add servers
// at runtime. The scheduler lb.BySite needs "balance hash" from 2.6.
func CheckVersion(text string, bySite bool) error {
	line, _, _ := strings.Cut(text, "\n")
	switch line = strings.TrimSpace(line); {
	case bySite && olderThan(text, 6):
		return fault.Hint(fault.New(fault.Failed, "%s is installed, but scheduler site requires 2.6 or newer", line),
			"upgrade HAProxy, or use another scheduler: iwx-lb edit web --scheduler wlc")
	case olderThan(text, 4):
		return fault.Hint(fault.New(fault.Failed, "%s is installed, but 2.4 or newer is required", line), "iwx-lb engine ipvs")
	}
	return nil
}

// program finds HAProxy.
func (l layout) program() (string, error) {
	for _, name := range l.programs {
		if path, err := exec.LookPath(name); err == nil {
			return path, nil
		}
	}
	return "", fault.Hint(fault.New(fault.Failed, "haproxy is not installed on this server"), "%s", host.FamilyOf("").Install(host.HAProxy))
}

// checkDraft writes a configuration to the draft file, and validates it with haproxy -c. The running instance
// does not read that file.
func (e *Engine) checkDraft(ctx context.Context, program, text string) error {
	if err := atomicfile.MkdirAll(e.dir, 0o700); err != nil {
		return err
	}
	if err := e.runner.prepare(); err != nil {
		return err
	}
	if err := atomicfile.Write(e.draft, []byte(text), 0o600); err != nil {
		return err
	}
	ctx, cancel := fault.WithTimeout(ctx, checkLimit, "haproxy -c")
	defer cancel()
	return runProgram(ctx, program, "-c", "-f", e.draft)
}

// runProgram runs HAProxy until it ends or has detached itself. The error has its alerts, or else its
// whole output.
func runProgram(ctx context.Context, program string, args ...string) error {
	var printed bytes.Buffer
	cmd := command.New(ctx, program, args...)
	cmd.Dir = "/"
	cmd.Stderr = &printed
	err := command.Execute(cmd)
	if err == nil {
		return nil
	}
	if late := fault.ExplainTimeout(ctx, err); late != err {
		return late
	}
	var alerts []string
	for line := range strings.Lines(printed.String()) {
		if rest, found := strings.CutPrefix(line, "[ALERT]"); found {
			_, what, _ := strings.Cut(rest, " : ")
			alerts = append(alerts, strings.TrimSpace(what))
		}
	}
	if alerts == nil {
		alerts = []string{strings.TrimSpace(printed.String())}
	}
	return fault.New(fault.Failed, "haproxy %s: %w: %s", strings.Join(args, " "), err, strings.Join(alerts, "; "))
}

// installDraft makes the draft the configuration.
func (e *Engine) installDraft() error {
	if err := os.Rename(e.draft, e.config); err != nil {
		return err
	}
	return atomicfile.SyncDir(e.dir)
}

// reload makes the draft the configuration, and waits until a new worker serves it; mark identifies the draft.
// If that fails, it restores the former configuration. The former worker serves in the meantime.
func (e *Engine) reload(ctx context.Context, mark string) error {
	formerConfig, err := atomicfile.ReadText(e.config)
	if err != nil {
		return err
	}
	// Save the states of the servers, which the new worker reads when it starts.
	states, err := e.stats.ask(ctx, "show servers state")
	if err != nil {
		return err
	}
	if err := atomicfile.Write(e.states, []byte(states), 0o600); err != nil {
		return err
	}
	defer os.Remove(e.states) // out of date soon: it is only for the next worker
	if err := e.installDraft(); err != nil {
		return err
	}
	err = e.reloadAndWait(ctx, mark)
	if err == nil || formerConfig == "" {
		return err
	}
	return errors.Join(err, atomicfile.Write(e.config, []byte(formerConfig), 0o600), e.reloadAndWait(ctx, markOf(formerConfig)))
}

// reloadAndWait tells the master to reload, and waits until a worker with the configuration mark answers.
func (e *Engine) reloadAndWait(ctx context.Context, mark string) error {
	before, err := e.master.status(ctx)
	if err != nil {
		return err
	}
	// The master may end the connection before it has answered, because it starts again.
	if _, err := e.master.ask(ctx, "reload"); err != nil && !errors.Is(err, errNotRunning) {
		return err
	}
	return e.await(ctx, mark, &before)
}

// await waits until the master answers and the worker reports the configuration mark. before is the master's
// status before a reload, or nil after a start. With it, await fails as soon as the reload has failed.
func (e *Engine) await(ctx context.Context, mark string, before *masterInfo) error {
	return pollUntil(ctx, loadLimit, "haproxy failed to start", e.runner.hint(), func(ctx context.Context) (bool, error) {
		workerInfo, err := e.stats.ask(ctx, "show info")
		status, masterErr := e.master.status(ctx)
		if masterErr == nil && before != nil && status.reloads > before.reloads && status.failed {
			return false, fault.Hint(fault.New(fault.Failed, "haproxy rejected its new configuration"), "%s", e.runner.hint())
		}
		return err == nil && masterErr == nil && infoField(workerInfo, "description") == mark, nil
	})
}

// pollUntil calls check until it returns true or an error. After limit, it returns a timeout error with the
// message and the hint.
func pollUntil(ctx context.Context, limit time.Duration, message, hint string, check func(context.Context) (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	backoff := wait.Backoff{First: 5 * time.Millisecond, Max: 250 * time.Millisecond}
	var checkErr error
	err := wait.Until(ctx, backoff.Failed, func() (done bool, err error) {
		done, checkErr = check(ctx)
		return done, checkErr
	})
	if err != nil && checkErr == nil {
		err = fault.Hint(fault.New(fault.TimedOut, "%s: %w", message, err), "%s", hint)
	}
	return err
}
