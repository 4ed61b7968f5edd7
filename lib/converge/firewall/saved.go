package firewall

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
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

	// bootMark is created by systemd-tmpfiles(8) at a boot, and not by an upgrade.
	bootMark = savedDir + "/booted"

	// revisionMark begins each file, before the revision of its chains.
	revisionMark = "# Written by iwx; see FIREWALL in iwx-network(7). Revision "
)

func (t Table) savedFile() string { return filepath.Join(savedDir, string(t)+".nft") }

// save writes the table's file. A deleted table has one too, so that a ruleset which was saved earlier does not bring it back.
func (t Table) save(chains string) error {
	return atomicfile.Write(t.savedFile(), []byte(revisionMark+revision(chains)+"\n"+t.commands(chains)), 0o600)
}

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

// markUnusedTables saves each table as deleted that has not been put since the boot. Repair then removes the copies of a
// saved ruleset. Version 0.2.3587 wrote no files, so after an upgrade its tables stay until they are replaced.
func markUnusedTables(ctx context.Context) error {
	lock, err := lockSaved(ctx)
	if err != nil {
		return err
	}
	defer lock.Close()
	for _, table := range allTables() {
		_, err := os.Stat(table.savedFile())
		if err == nil {
			continue
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		exists, err := table.exists()
		if err != nil {
			return err
		}
		if exists && !atomicfile.Exists(bootMark) {
			continue
		}
		if err := table.save(""); err != nil {
			return err
		}
	}
	return nil
}

// Repair restores the tables that another program has deleted, emptied or revived, all in one transaction. It returns their names.
func Repair(ctx context.Context) (repaired []Table, err error) {
	lost, err := lostTables()
	if err != nil || lost == nil {
		return nil, err
	}
	lock, err := lockSaved(ctx)
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	lost, err = lostTables()
	if err != nil || lost == nil {
		return nil, err
	}
	text := ""
	for _, table := range lost {
		text += fmt.Sprintf("include %q\n", table.savedFile())
	}
	return lost, load(ctx, text)
}

func lostTables() (lost []Table, err error) {
	for _, table := range savedTables() {
		isCurrent, err := table.hasRevision(table.savedRevision())
		if err != nil {
			return nil, err
		}
		if !isCurrent {
			lost = append(lost, table)
		}
	}
	return lost, nil
}
