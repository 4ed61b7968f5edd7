package desired_test

import (
	"testing"

	"iwx/lib/alert"
	"iwx/lib/cluster"
	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/converge"
	"iwx/lib/converge/storage"
	"iwx/lib/desired"
	"iwx/lib/dns/dnsitem"
	"iwx/lib/lb/vip"
	"iwx/lib/site/siteitem"
)

// TestUnready checks the reasons why a server is not added.
func TestUnready(t *testing.T) {
	item := func(kind, name, spec string) converge.Item {
		i, err := converge.Make(kind, name, spec)
		must(t, err)
		return i
	}
	result := func(i converge.Item, word, why string) converge.Result {
		return converge.Result{Kind: i.Kind, Name: i.Name, Digest: i.Digest(), State: word, Error: why}
	}
	mount, held := item(storage.KindMount, "/srv/iwx", "1"), item(vip.Kind, "192.0.2.10", "1")
	remount := item(storage.KindMount, "/srv/iwx", "2")
	ignored := []converge.Item{item(statebackup.CopyKind, "daily", "1"), item(dnsitem.Kind, "zones", "1"), item(storage.KindExport, "/srv/iwx", "1"), item(siteitem.KindClientAddress, "http", "1"),
		item(failover.KindCorosync, "ring", "1"), item(failover.Kind, "automatic", "1"), item(standby.Kind, "mirror", "1"), item(alert.Kind, "manager", "1"), item(siteitem.KindHostKeys, "host keys", "1")}
	applied := result(mount, converge.StateOK, "")
	old := applied
	old.Digest = ""
	removal := converge.Result{Kind: storage.KindMount, Name: "/srv/old", State: converge.StateFailed, Error: "busy", Removal: true}
	for _, tt := range []struct {
		name     string
		items    []converge.Item
		status   *converge.Status
		baseline *cluster.Progress
		want     string
	}{
		{"nothing is reported", []converge.Item{mount}, nil, nil, "it has not reported its profile yet"},
		{"applied", []converge.Item{mount}, &converge.Status{Items: []converge.Result{applied}}, nil, ""},
		{"nothing is needed", nil, &converge.Status{}, nil, ""},
		{"the item is another by now", []converge.Item{remount}, &converge.Status{Items: []converge.Result{applied}}, nil, "its profile is not applied: mount /srv/iwx is pending"},
		{"an older iwx reports", []converge.Item{remount}, &converge.Status{Items: []converge.Result{old}}, nil, ""},
		{"an item is new", []converge.Item{mount, held}, &converge.Status{Items: []converge.Result{applied}}, nil, "its profile is not applied: vip 192.0.2.10 is pending"},
		{"a mount fails", []converge.Item{mount}, &converge.Status{Items: []converge.Result{result(mount, converge.StateFailed, "no such host")}}, nil, "its profile is not applied: mount /srv/iwx: no such host"},
		{"an address waits", []converge.Item{held}, &converge.Status{Items: []converge.Result{result(held, converge.StatePending, "")}}, nil, "its profile is not applied: vip 192.0.2.10 is pending"},
		{"what does not matter is not known there", append(ignored, mount), &converge.Status{Items: []converge.Result{applied}}, nil, ""},
		{"and fails", append(ignored, mount), &converge.Status{Items: []converge.Result{applied, result(ignored[0], converge.StateFailed, "full"), result(ignored[1], converge.StateFailed, "no BIND")}}, nil, ""},
		{"what cannot be taken back", []converge.Item{mount}, &converge.Status{Items: []converge.Result{applied, removal}}, nil, ""},
		{"what is to be taken back", nil, &converge.Status{Items: []converge.Result{applied}}, nil, ""},
		{"nothing could be looked at", []converge.Item{mount}, &converge.Status{Error: "locked", Items: []converge.Result{applied}}, nil, "its profile is not applied: locked"},
		{"and nothing matters", ignored, &converge.Status{Error: "locked"}, nil, ""},
		{"it is new", []converge.Item{mount}, &converge.Status{Items: []converge.Result{applied}}, &cluster.Progress{Done: 3, Total: 4}, "it is new and has replayed 3 of 4 baseline entries"},
		{"it is new, by its own word", nil, &converge.Status{}, &cluster.Progress{}, "it is new and has not replayed the baseline yet"},
	} {
		if got := desired.Eligible(tt.items, tt.status, nil, tt.baseline); got.Unready != tt.want || got.Unfit != "" {
			t.Errorf("%s: got %+v, want %q", tt.name, got, tt.want)
		}
	}
}

// TestUnfit checks the reasons why a server is removed.
func TestUnfit(t *testing.T) {
	for _, tt := range []struct {
		mounts []converge.MountHealth
		want   string
	}{
		{nil, ""},
		{[]converge.MountHealth{{Path: "/srv/iwx", State: converge.MountOK}}, ""},
		{[]converge.MountHealth{{Path: "/srv/iwx", State: converge.MountOK}, {Path: "/srv/mail", State: converge.MountHung}}, "/srv/mail is hung"},
		{[]converge.MountHealth{{Path: "/srv/iwx", State: converge.MountMissing, Error: "it is not mounted"}, {Path: "/srv/mail", State: converge.MountHung}}, "/srv/iwx is missing: it is not mounted"},
		{[]converge.MountHealth{{Path: "/srv/iwx", State: "what a newer iwx reports"}}, "/srv/iwx is what a newer iwx reports"},
	} {
		if got := desired.Eligible(nil, &converge.Status{}, tt.mounts, nil); got.Unfit != tt.want || got.Unready != "" {
			t.Errorf("got %+v, want %q", got, tt.want)
		}
	}
}
