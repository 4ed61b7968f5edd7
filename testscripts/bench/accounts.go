package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/testscripts/fixtures/load"
)

// accounts compares applying the descriptions of many unchanged accounts with listing their sites. It fails if that
// takes more than three times as long, or queues anything.
func (b *bench) accounts() error {
	c, err := b.startCluster("accounts", 0, "[site]\nweb_server = \"none\"\n[dns]\nprovider = \"none\"\n")
	if c != nil {
		defer c.stop()
	}
	if err == nil {
		err = c.putSites()
	}
	if err != nil {
		return err
	}
	var failed []error
	run := func(args ...string) []byte {
		out, err := c.tool("manager", nil, args...)
		failed = append(failed, err)
		return out
	}
	save := func(name string, text []byte) string {
		failed = append(failed, os.WriteFile(filepath.Join(c.dir, name), text, 0o600))
		return filepath.Join(c.dir, name)
	}
	all, queued := run("iwx-account", "dump"), run("iwx-queue", "list", "-H", "-o", "entry")
	var each []string
	for i, text := range strings.Split(string(all), "[[accounts]]\n")[1:] {
		each = append(each, save(fmt.Sprint(i, ".toml"), []byte(strings.ReplaceAll(text, "[[accounts.", "[["))))
	}
	for _, form := range []struct {
		name  string
		files []string
	}{
		{"one JSON file", []string{save("all.json", run("iwx-account", "dump", "--json"))}},
		{"one TOML file", []string{save("all.toml", all)}},
		{"a TOML file each", each},
	} {
		var list, apply spread
		for range load.Count(21) { // They take turns, so that other load affects both alike.
			begin := time.Now()
			run("iwx-site", "list")
			between := time.Now()
			if steps := run(append([]string{"iwx-account", "apply"}, form.files...)...); len(steps) > 0 {
				return fmt.Errorf("iwx-account apply has found differences:\n%s", steps)
			}
			list, apply = append(list, between.Sub(begin)), append(apply, time.Since(between))
		}
		slices.Sort(list)
		slices.Sort(apply)
		ratio, what := float64(apply.median())/float64(list.median()), "1,000 unchanged accounts, "+form.name
		b.report("apply "+what, "3 x list", "%s / %s = %.1f", figure(apply.median()), figure(list.median()), ratio)
		if ratio > 3 && !load.Quick() {
			failed = append(failed, fmt.Errorf("%s: apply takes %.1f times as long as iwx-site list", what, ratio))
		}
	}
	if !bytes.Equal(queued, run("iwx-queue", "list", "-H", "-o", "entry")) {
		failed = append(failed, errors.New("iwx-account apply has queued an entry"))
	}
	return errors.Join(failed...)
}
