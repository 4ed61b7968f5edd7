package firewall

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/flock"
)

// Each table has a file with the commands that create or delete it. nftables.conf includes those, so that a reload which flushes the
// ruleset brings them back in the same transaction. Like the kernel's rules, the files last until the next boot.

const (
	savedDir     = "/run/iwx-nftables"
	savedPattern = savedDir + "/*.nft"

	// revisionMark begins each file, before the revision of its chains.
	revisionMark = "# Written by iwx; see FIREWALL in iwx-network(7). Revision "
)

func (t Table) savedFile() string { return filepath.Join(savedDir, string(t)+".nft") }

// savedRevision returns the revision in the table's file, or "" if it has none.
func (t Table) savedRevision() string {
	file, err := os.Open(t.savedFile())
	if err != nil {
		return ""
	}
	defer file.Close()
	line, _ := bufio.NewReader(file).ReadString('\n') // A damaged line matches no revision.
	return strings.TrimSpace(strings.TrimPrefix(line, revisionMark))
}

func savedTables() (tables []Table) {
	files, _ := filepath.Glob(savedPattern) // The pattern is valid.
	for _, file := range files {
		tables = append(tables, Table(strings.TrimSuffix(filepath.Base(file), ".nft")))
	}
	return tables
}

// lockSaved keeps other processes from changing tables, so that Repair brings back none that is being replaced or deleted.
func lockSaved(ctx context.Context) (lock *os.File, err error) {
	if err := atomicfile.MkdirAll(savedDir, 0o700); err != nil {
		return nil, err
	}
	err = flock.Retry(ctx, 5*time.Millisecond, func() (err error) {
		lock, err = flock.Dir(savedDir, flock.TryLock)
		return err
	})
	return lock, err
}

// Repair restores the tables that another program has deleted, emptied or revived, all in one transaction. It returns their names.
func Repair(ctx context.Context) (repaired []Table, err error) {
	if lostTables() == nil {
		return nil, nil
	}
	lock, err := lockSaved(ctx)
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	lost, text := lostTables(), ""
	if lost == nil {
		return nil, nil
	}
	for _, table := range lost {
		text += fmt.Sprintf("include %q\n", table.savedFile())
	}
	return lost, load(ctx, text)
}

func lostTables() (lost []Table) {
	for _, table := range savedTables() {
		if !table.hasRevision(table.savedRevision()) {
			lost = append(lost, table)
		}
	}
	return lost
}
