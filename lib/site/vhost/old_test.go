package vhost

import (
	"slices"
	"testing"
	"time"

	"iwx/lib/sys/sockets"
)

func TestChooseOldProcesses(t *testing.T) {
	const second, minute, never = time.Second, time.Minute, -1
	type process struct{ age, sinceTransfer time.Duration }
	tests := []struct {
		name        string
		processes   []process // their PIDs count from 1, and the limit is 3
		reloadWaits bool
		starved     time.Duration
		want        []int
	}{
		{name: "room to spare", processes: []process{{9 * minute, never}, {5 * time.Hour, 0}}},
		{name: "the limits of age", processes: []process{{10 * minute, never}, {6 * time.Hour, 0}}, want: []int{2, 1}},
		{name: "quiet time counts from the last transfer", processes: []process{{time.Hour, 9 * minute}, {time.Hour, 10 * minute}}, want: []int{2}},
		{name: "slow requests have their grace", processes: []process{{59 * second, never}, {second, never}, {0, never}}, reloadWaits: true},
		{name: "no more than necessary", processes: []process{{time.Hour, 0}, {2 * minute, never}, {3 * minute, never}}, want: []int{3}},
		{name: "a finished transfer is no excuse", processes: []process{{5 * minute, 2 * minute}, {second, never}, {0, never}}, want: []int{1}},
		{name: "transfers stay while no reload waits", processes: []process{{time.Hour, 0}, {time.Hour, 0}, {time.Hour, 0}}},
		{name: "young transfers hold a reload up", processes: []process{{9 * minute, 0}, {minute, 0}, {minute, 0}}, reloadWaits: true},
		{name: "the oldest transfer gives way", processes: []process{{11 * minute, 0}, {time.Hour, 0}, {minute, 0}}, reloadWaits: true, want: []int{2}},
		{name: "but not if a quiet process soon will", processes: []process{{time.Hour, 0}, {time.Hour, 0}, {second, never}}, reloadWaits: true},
		{name: "visitors wait briefly", processes: []process{{minute, 0}, {second, never}}, starved: 2 * second},
		{name: "visitors get one slot", processes: []process{{minute, 0}, {5 * second, never}, {second, never}}, starved: 3 * second, want: []int{2}},
	}
	now := time.Now()
	for _, test := range tests {
		var h history
		if test.starved > 0 {
			h.Starved = now.Add(-test.starved)
		}
		for i, p := range test.processes {
			a := &aging{oldProcess: oldProcess{pid: i + 1}, Since: now.Add(-p.age)}
			if p.sinceTransfer != never {
				a.Transfer = now.Add(-p.sinceTransfer)
			}
			h.Processes = append(h.Processes, a)
		}
		var got []int
		for _, ending := range h.choose(3, Pressure{Now: now, Grace: minute, ReloadWaits: test.reloadWaits}) {
			got = append(got, ending.PID)
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: ended %v, want %v", test.name, got, test.want)
		}
	}
}

func TestWhatCountsAsTransfer(t *testing.T) {
	const pings, upload, slowReader = 0, 1, 2
	var h history
	start := time.Now()
	h.follow([]oldProcess{{id: "pings", connections: []uint32{1, 2}}, {id: "upload", connections: []uint32{3}}, {id: "reader", connections: []uint32{4}}}, start)
	h.sample(map[uint32]sockets.TCP{1: {Moved: 1e6}, 2: {}, 3: {}, 4: {}}, start)
	h.sample(map[uint32]sockets.TCP{1: {Moved: 1e6 + 900}, 2: {Moved: 900}, 3: {Moved: 1000}, 4: {Unsent: 1}}, start.Add(2*time.Second))
	for i, want := range map[int]bool{pings: false, upload: true, slowReader: true} {
		if a := h.Processes[i]; a.Transfer.IsZero() == want {
			t.Errorf("%s: a transfer is %t", a.ID, !want)
		}
	}
}

func TestSlotLimits(t *testing.T) {
	const text = `
<IfModule mpm_event_module>
	ServerLimit 64
	MaxRequestWorkers 400
</IfModule>
MaxRequestWorkers 150
`
	for prefork, want := range map[bool][]int{false: {64}, true: {150}} {
		if got := slotLimits([]byte(text), prefork); !slices.Equal(got, want) {
			t.Errorf("prefork %t: got %v, want %v", prefork, got, want)
		}
	}
}
