package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"iwx/lib/sys/testenv"
	"iwx/testscripts/fixtures/load"
)

// pushes measures tracked files. others has the directories of other versions' tools, whose small push it compares.
func (b *bench) pushes(others []string) error {
	if err := b.smallPush(others); err != nil {
		return err
	}
	if err := b.pushInTree(); err != nil {
		return err
	}
	return b.trackedAtRest()
}

// alternate times some steps in turn. Before each, it waits for the daemons of the clusters, which compare their files after
// a push.
func alternate(rounds int, clusters []*cluster, steps ...func(round int) error) ([]spread, error) {
	times := make([]spread, len(steps))
	for round := range load.Count(rounds) {
		for i, step := range steps {
			if err := awaitRest(clusters); err != nil {
				return nil, err
			}
			began := time.Now()
			if err := step(round); err != nil {
				return nil, err
			}
			times[i] = append(times[i], time.Since(began))
			slices.Sort(times[i])
		}
	}
	return times, nil
}

// awaitRest waits for a second in which the daemons use less than a twentieth of a processor, but not beyond half a minute.
func awaitRest(clusters []*cluster) error {
	var pids []int
	for _, c := range clusters {
		for _, daemon := range c.procs {
			pids = append(pids, daemon.Process.Pid)
		}
	}
	for range load.Count(30) {
		before, err := usageOf(pids)
		if err != nil {
			return err
		}
		time.Sleep(load.Pause(time.Second))
		after, err := usageOf(pids)
		if err != nil || after.cpu-before.cpu < time.Second/20 {
			return err
		}
	}
	return nil
}

func ratio(a, b spread) float64 { return float64(a.median()) / float64(b.median()) }

// edit writes a new version of a file on the manager.
func (c *cluster) edit(path string, version int) error {
	return os.WriteFile(filepath.Join(c.dir, "manager", path), fmt.Appendln(nil, "version", version), 0o644)
}

func (b *bench) smallPush(others []string) error {
	var steps []func(int) error
	bins := append([]string{b.bin}, others...)
	for i, bin := range bins {
		c, err := (&bench{bin: bin, dir: b.dir}).startCluster(fmt.Sprint("small", i), 2, "")
		if c != nil {
			defer c.stop()
		}
		if err != nil {
			return err
		}
		steps = append(steps, func(round int) error {
			if err := c.edit("etc/motd", round); err != nil {
				return err
			}
			_, err := c.tool("manager", nil, "iwx-queue", "push", "--wait", "/etc/motd")
			return err
		})
	}
	times, err := alternate(21, nil, steps...)
	if err != nil {
		return err
	}
	b.report("push --wait of one small file to 2 nodes", "", "%s", times[0])
	for i, bin := range others {
		b.report("  against "+filepath.Base(bin), "1.2", "%.2f: %s", ratio(times[0], times[i+1]), times[i+1])
	}
	return nil
}

// tree is where the benchmarks keep many files.
const tree = "etc/tree"

// trackTree starts a cluster, and tracks a tree of files with 2,500 bytes each.
func (b *bench) trackTree(name string, nodes, files int, settings string) (*cluster, error) {
	c, err := b.startCluster(name, nodes, settings)
	if err != nil || files == 0 {
		return c, err
	}
	for i := range load.Count(files) {
		dir := filepath.Join(c.dir, "manager", tree, fmt.Sprint(i/100))
		content := bytes.Repeat(fmt.Appendf(nil, "%9d\n", i), 250)
		if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), content, 0o644)); err != nil {
			return c, err
		}
	}
	if _, err := c.tool("manager", nil, "iwx-queue", "push", "--delete", "--wait", "/"+tree); err != nil {
		return c, err
	}
	time.Sleep(load.Pause(3 * time.Second)) // Nobody relies on the stamps of newer files.
	_, err = c.tool("manager", nil, "iwx-queue", "push", "--all")
	return c, err
}

// pushOne changes a file of the tree, and pushes all of it.
func (c *cluster) pushOne(round int) error {
	if err := c.edit(tree+"/0/0", round); err != nil {
		return err
	}
	_, err := c.tool("manager", nil, "iwx-queue", "push", "--all", "--wait")
	return err
}

// rsyncAll changes a file of a copy of the tree, and copies that to a directory for each node at once.
func (c *cluster) rsyncAll(round int) error {
	source := filepath.Join(c.dir, "rsync")
	if err := os.WriteFile(source+"/0/0", bytes.Repeat([]byte{'x'}, round+1), 0o644); err != nil {
		return err
	}
	var copies []*exec.Cmd
	var failures []error
	for i := range c.nodes {
		copies = append(copies, exec.Command("rsync", "-a", source+"/", fmt.Sprint(source, i)))
		failures = append(failures, copies[i].Start())
	}
	for _, rsync := range copies {
		failures = append(failures, rsync.Wait())
	}
	return errors.Join(failures...)
}

func (b *bench) pushInTree() error {
	var clusters []*cluster
	for _, files := range []int{4000, 40000} {
		c, err := b.trackTree(fmt.Sprint("tree", files), 8, files, "")
		if c != nil {
			defer c.stop()
		}
		if err != nil {
			return err
		}
		clusters = append(clusters, c)
	}
	small, large := clusters[0], clusters[1]
	if err := os.CopyFS(filepath.Join(small.dir, "rsync"), os.DirFS(filepath.Join(small.dir, "manager", tree))); err != nil {
		return err
	}
	if err := small.rsyncAll(100); err != nil {
		return err
	}
	before, err := large.stateSize()
	if err != nil {
		return err
	}
	times, err := alternate(11, clusters, small.pushOne, small.rsyncAll, large.pushOne)
	if err != nil {
		return err
	}
	after, err := large.stateSize()
	b.report("one changed file among 4,000, to 8 nodes", "", "%s", times[0])
	b.report("  against 8 parallel local runs of rsync -a", "0.5", "%.2f: %s", ratio(times[0], times[1]), times[1])
	b.report("among 40,000 files and 100 MB, against 4,000", "10", "%.2f: %s", ratio(times[2], times[0]), times[2])
	b.report("  growth of the manager's state per push", "5 kB", "%d bytes", (after-before)/int64(len(times[2])))
	return err
}

// stateSize returns the bytes in the manager's state that are in use.
func (c *cluster) stateSize() (size int64, err error) {
	db, err := testenv.OpenState(filepath.Join(c.dir, "manager/var/lib/iwx/state.db"))
	if err != nil {
		return 0, err
	}
	defer db.Close()
	err = db.QueryRow(`SELECT (page_count - freelist_count) * page_size FROM pragma_page_count, pragma_freelist_count, pragma_page_size`).Scan(&size)
	return size, err
}

// trackedAtRest measures idle daemons with and without tracked files, in the same minute.
func (b *bench) trackedAtRest() error {
	var daemons [][]int
	for _, files := range []int{0, 5000} {
		c, err := b.trackTree(fmt.Sprint("resting", files), 1, files, "[alert]\ncommand = \"true\"\n")
		if c != nil {
			defer c.stop()
		}
		if err != nil {
			return err
		}
		daemons = append(daemons, []int{c.procs[0].Process.Pid}, []int{c.nodes[0].Process.Pid})
	}
	time.Sleep(load.Pause(10 * time.Second))
	used := make([]time.Duration, len(daemons))
	for _, sign := range []time.Duration{-1, 1} {
		for i, pids := range daemons {
			usage, err := usageOf(pids)
			if err != nil {
				return err
			}
			used[i] += sign * usage.cpu
		}
		if sign < 0 {
			time.Sleep(load.Pause(time.Minute))
		}
	}
	for i, server := range []string{"the manager", "a node"} {
		b.report(server+" at rest with 5,000 tracked files, against none", "1.5", "%.2f: %s / %s of CPU time a minute",
			float64(used[i+2])/float64(used[i]), short(used[i+2]), short(used[i]))
	}
	return nil
}
