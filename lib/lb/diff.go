package lb

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"iwx/lib/lb/health"
)

// Verb is the action of an Operation.
type Verb string

const (
	AddService    Verb = "add service"
	EditService   Verb = "edit service"
	DeleteService Verb = "delete service"
	AddServer     Verb = "add server"
	EditServer    Verb = "edit server" // its weight
	DeleteServer  Verb = "delete server"
)

// Operation is one change to an engine. It can be repeated: to add what exists with the
// same values, or to delete what does not exist, is success.
type Operation struct {
	Verb    Verb
	Key     netip.AddrPort // of the virtual service
	Virtual Virtual        // its values; Servers counts only with AddService
	Addr    netip.AddrPort // of the real server
	Real    Real           // its values
	Was     int            // EditServer: its weight before
	Why     string         // DeleteServer, EditServer: the reason, "connection refused"; may be ""
}

// Diff returns the operations that turn actual into desired, always in the same order:
// deleted services last, and for each service, additions before removals. So a pool that
// has a server before and after has one all the time.
//
// Names and Real.Local make no difference: an engine may not know the names, and Local
// follows from the address.
func Diff(desired, actual Table) []Operation {
	var ops []Operation
	for _, key := range sorted(desired) {
		want := desired[key]
		present, exists := actual[key]
		if !exists || present.Unknown {
			ops = append(ops, Operation{Verb: AddService, Key: key, Virtual: want})
			continue
		}
		values := want
		values.Servers = nil
		sameHTTP := want.HTTP == present.HTTP || want.Forwarding != Proxy // only a proxy reads HTTP
		if !sameHTTP || want.Clients != present.Clients || want.Scheduler != present.Scheduler || want.Persistence != present.Persistence ||
			want.Forwarding != present.Forwarding || want.Proxy != present.Proxy || want.SidePort != present.SidePort ||
			want.RelayKey != present.RelayKey {
			ops = append(ops, Operation{Verb: EditService, Key: key, Virtual: values})
		}
		var adds, raises, lowers, deletes []Operation
		for _, addr := range sorted(want.Servers) {
			real := want.Servers[addr]
			old, exists := present.Servers[addr]
			op := Operation{Verb: EditServer, Key: key, Virtual: values, Addr: addr, Real: real, Was: old.Weight}
			switch {
			case !exists:
				op.Verb = AddServer
				adds = append(adds, op)
			case real.Weight > old.Weight:
				raises = append(raises, op)
			case real.Weight < old.Weight:
				lowers = append(lowers, op)
			}
		}
		for _, addr := range sorted(present.Servers) {
			if _, wanted := want.Servers[addr]; !wanted {
				deletes = append(deletes, Operation{Verb: DeleteServer, Key: key, Virtual: values, Addr: addr, Real: present.Servers[addr]})
			}
		}
		ops = slices.Concat(ops, adds, raises, lowers, deletes)
	}
	for _, key := range sorted(actual) {
		if _, wanted := desired[key]; !wanted {
			values := actual[key]
			values.Servers = nil
			ops = append(ops, Operation{Verb: DeleteService, Key: key, Virtual: values})
		}
	}
	return ops
}

func sorted[V any](m map[netip.AddrPort]V) []netip.AddrPort {
	return slices.SortedFunc(maps.Keys(m), netip.AddrPort.Compare)
}

// Explain completes the operations on servers from the reports: it sets the server's name, and for an edit or
// a deletion the reason (Why).
func Explain(ops []Operation, reports []ServiceReport) {
	members := map[[2]netip.AddrPort]*MemberReport{}
	for i := range reports {
		r := &reports[i]
		for j := range r.Members {
			members[[2]netip.AddrPort{r.Policy.Key(), r.Members[j].Addr}] = &r.Members[j]
		}
	}
	for i := range ops {
		op := &ops[i]
		m := members[[2]netip.AddrPort{op.Key, op.Addr}]
		if m == nil {
			continue
		}
		op.Real.Name, op.Real.Local = m.Name, m.Manager
		if op.Verb != DeleteServer && op.Verb != EditServer {
			continue
		}
		switch {
		case m.Draining:
			op.Why = "drained"
		case m.Verdict.State == health.Down:
			op.Why = m.Verdict.Last.Reason
		case m.Verdict.State == health.Starting:
			op.Why = "slow start"
		default:
			op.Why = m.Reason
		}
	}
}

// String returns the operation for people: "http on 192.0.2.10: add server web2
// (10.0.0.2:80) with weight 100".
func (op Operation) String() string {
	text := cmp.Or(op.Virtual.Name, op.Key.String()) + ": " + string(op.Verb)
	if op.Addr.IsValid() {
		text += " " + op.Real.Name + " (" + op.Addr.String() + ")"
	}
	switch v := op.Virtual; op.Verb {
	case AddServer:
		text += fmt.Sprintf(" with weight %d", op.Real.Weight)
	case EditServer:
		text += fmt.Sprintf(", weight %d to %d", op.Was, op.Real.Weight)
	case AddService:
		text += fmt.Sprintf(" with scheduler %s, persistence %v, forwarding %s, %d servers", v.Scheduler, v.Persistence, v.Forwarding, len(v.Servers))
	case EditService:
		text += fmt.Sprintf(" to scheduler %s, persistence %v, forwarding %s", v.Scheduler, v.Persistence, v.Forwarding)
	}
	if op.Why != "" {
		text += ": " + op.Why
	}
	return text
}
