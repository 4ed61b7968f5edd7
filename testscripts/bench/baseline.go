package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/users"
	"iwx/lib/sys/atomicfile"
	"iwx/testscripts/fixtures/load"
)

// baseline measures how long a new node takes to become current after one push of a file, and after 1,000.
func (b *bench) baseline() error {
	var clusters []*cluster
	for _, pushes := range []int{1, load.Count(1000)} {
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
	times, err := timeJoins(clusters)
	if err != nil {
		return err
	}
	b.report("a join after 1 / 1,000 pushes of 4 kB", "1.5", "%.2f: %s / %s", ratio(times[1], times[0]), times[0], times[1])
	return nil
}

// timeJoins adds nodes to two clusters in turn, and measures how long each takes to become current.
func timeJoins(clusters []*cluster) (times [2]spread, err error) {
	for range 9 {
		for i, c := range clusters {
			if err := c.writeAccounts(fmt.Sprint("node", len(c.nodes)+1), nil); err != nil {
				return times, err
			}
			began := time.Now()
			if err := c.join(); err != nil {
				return times, err
			}
			if _, err := c.tool("manager", nil, "iwx-queue", "wait"); err != nil {
				return times, err
			}
			times[i] = append(times[i], time.Since(began))
			slices.Sort(times[i])
		}
	}
	return times, nil
}

// passwords measures the same with 200 shared users, after no change of a password and after 1,000.
func (b *bench) passwords() error {
	var clusters []*cluster
	for _, changes := range []int{0, 1000} {
		c, err := b.startCluster(fmt.Sprint("passwords", changes), 0, "")
		if c != nil {
			defer c.stop()
		}
		if err != nil {
			return err
		}
		if err := c.changePasswords(changes); err != nil {
			return err
		}
		clusters = append(clusters, c)
	}
	times, err := timeJoins(clusters)
	if err != nil {
		return err
	}
	b.report("a join with 200 users after 0 / 1,000 new passwords", "at most 1.5 times", "%s / %s", times[0], times[1])
	return nil
}

// changePasswords creates 200 shared users, and changes their passwords in turn. It queues each change itself, since the
// daemon would take several together.
func (c *cluster) changePasswords(changes int) error {
	tool := &cli.Context{Context: context.Background(), Root: filepath.Join(c.dir, "manager"), Now: time.Now, Stderr: os.Stderr, Getenv: os.Getenv}
	defer tool.Clean()
	manager, err := local.Open(tool)
	if err != nil {
		return err
	}
	versions := make([]int, 200)
	for i := range changes + 1 {
		versions[i%len(versions)]++
		if err := c.writeAccounts("manager", versions); err != nil {
			return err
		}
		if err := users.Publish(tool, manager); err != nil {
			return err
		}
	}
	return nil
}

// writeAccounts gives a server root, and a shared user for each version of a password.
func (c *cluster) writeAccounts(server string, versions []int) error {
	passwd, shadow := []byte("root:x:0:0::/root:/bin/sh\n"), []byte("root:*:1::::::\n")
	for i, version := range versions {
		passwd = fmt.Appendf(passwd, "user%d:x:%d:100::/srv/iwx/user%[1]d:/bin/sh\n", i, 2000+i)
		shadow = fmt.Appendf(shadow, "user%d:$6$%[1]d$%086d:1::::::\n", i, version)
	}
	files := map[string][]byte{"group": []byte("root:x:0:\nusers:x:100:\n"), "shadow": shadow, "passwd": passwd}
	for name, text := range files {
		if err := atomicfile.WriteWithDir(filepath.Join(c.dir, server, "etc", name), text, 0o600); err != nil {
			return err
		}
	}
	return nil
}
