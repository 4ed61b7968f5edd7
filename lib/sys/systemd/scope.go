package systemd

import (
	"context"
	"math"

	"github.com/coreos/go-systemd/v22/dbus"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Scope asks systemd to move running processes into a new scope in a slice, see systemd.scope(5). It does not wait
// until they are there. The scope goes on if one of them is killed for lack of memory, and ends with the last.
func (t *Transient) Scope(ctx context.Context, name, description, slice string, pids []int) error {
	ids := lists.Map(pids, func(pid int) uint32 { return uint32(pid) })
	properties := []dbus.Property{
		dbus.PropDescription(description),
		dbus.PropSlice(slice),
		dbus.PropPids(ids...),
		property("CPUWeight", uint64(100)), // the default, but it turns on the CPU controller, so that slices share fairly
		property("CollectMode", "inactive-or-failed"),
		property("OOMPolicy", "continue"),
	}
	err := t.call(ctx, func(ctx context.Context, bus transientBus) error {
		_, err := bus.StartTransientUnitContext(ctx, name, "fail", properties, nil)
		if errorName(err) == "org.freedesktop.DBus.Error.PropertyReadOnly" { // older scopes have no OOMPolicy, and always continue
			_, err = bus.StartTransientUnitContext(ctx, name, "fail", properties[:len(properties)-1], nil)
		}
		return err
	})
	return fault.Wrap(err, "start %s", name)
}

// Limits are changes to the limits of a user's slice, see systemd.resource-control(5). nil changes nothing, and 0
// restores the default.
type Limits struct{ Memory, CPUPercent, Tasks *int64 }

// Limit changes the limits of a slice until the next boot. It needs no daemon-reload.
func (t *Transient) Limit(ctx context.Context, slice string, l Limits) error {
	var properties []dbus.Property
	add := func(name string, limit *int64, factor uint64) {
		switch {
		case limit == nil:
		case *limit == 0:
			properties = append(properties, property(name, uint64(math.MaxUint64)))
		default:
			properties = append(properties, property(name, uint64(*limit)*factor))
		}
	}
	add("MemoryMax", l.Memory, 1)
	add("MemorySwapMax", l.Memory, 0) // or the limit would make the whole server swap
	add("CPUQuotaPerSecUSec", l.CPUPercent, 10000)
	if l.Tasks != nil && *l.Tasks == 0 {
		properties = append(properties, property("TasksMaxScale", uint32(math.MaxUint32/100*33))) // as in user-.slice.d
	} else {
		add("TasksMax", l.Tasks, 1)
	}
	err := t.call(ctx, func(ctx context.Context, bus transientBus) error {
		return bus.SetUnitPropertiesContext(ctx, slice, true, properties...)
	})
	return fault.Wrap(err, "limits of %s", slice)
}
