package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// baseline measures how long a new node takes to become current after one push of a file, and after 1,000.
func (b *bench) baseline() error {
	var clusters []*cluster
	for _, pushes := range []int{1, 1000} {
		c, err := b.startCluster(fmt.Sprint("baseline", pushes), 1, "")
		if c != nil {
			defer c.stop()
		}
		for i := 0; i < pushes && err == nil; i++ {
			if err = os.WriteFile(filepath.Join(c.dir, "manager/etc/motd"), bytes.Repeat(fmt.Appendf(nil, "%7d\n", i), 512), 0o644); err == nil {
				_, err = c.tool("manager", nil, "iwx-queue", "push", "--baseline", "--wait", "--check", "true", "--reload", "true", "/etc/motd")
			}
		}
		if err != nil {
			return err
		}
		clusters = append(clusters, c)
	}
	var times [2]spread
	for range 9 {
		for i, c := range clusters {
			began := time.Now()
			if err := c.join(); err != nil {
				return err
			}
			if _, err := c.tool("manager", nil, "iwx-queue", "wait"); err != nil {
				return err
			}
			times[i] = append(times[i], time.Since(began))
			slices.Sort(times[i])
		}
	}
	b.report("a join after 1 / 1,000 pushes of 4 kB", "at most twice", "%s / %s", times[0], times[1])
	return nil
}
