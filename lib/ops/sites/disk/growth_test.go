package disk

import (
	"testing"
	"time"

	"iwx/lib/sys/host"
)

// TestCulprits checks that the account that grew is named, and not the largest, for as long as the disk is low.
func TestCulprits(t *testing.T) {
	f, disk := Figures{}, host.Filesystem{Size: 100 << 30}
	record := func(user string, hour, gib int64, low bool) {
		f[user] = Usage{Files: new(gib << 30), Inodes: gib, At: time.Unix(hour*3600, 0)}.after(f[user], low)
	}
	for hour := range int64(200) {
		record("large:1", hour, 60, hour > 25)
		record("shop:2", hour, 10+20*min(hour/25, 1), hour > 25)
	}
	record("new:3", 199, 11, true)
	record("new:3", 200, 11, true)
	if got := f.Culprits(disk); got != "account shop has grown from 10G to 30G, account new has grown to 11G" {
		t.Errorf("space: %s", got)
	}
	disk.Inodes = 4000
	if got := f.Culprits(disk); got != "account large has 60 files" {
		t.Errorf("inodes: %s", got)
	}
}

func TestOutageIsNoGrowth(t *testing.T) {
	down := Usage{Files: new(int64(1 << 20)), At: time.Unix(0, 0)}.after(Usage{}, false)
	up := Usage{Files: down.Files, Databases: new(int64(9 << 30)), At: time.Unix(3600, 0)}.after(down, false)
	if got := (Figures{"shop:1": up}).Culprits(host.Filesystem{Size: 100 << 30}); got != "" {
		t.Error(got)
	}
}
