package state

import (
	"context"
	"embed"
	"fmt"
	"os"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// Migrations are applied in order, each in one transaction. The number of a file is that of the
// schema that it makes, and PRAGMA user_version has it then.
//
//go:embed migration/*.sql
var migrations embed.FS

// currentSchema is the result of all migrations on an empty file. A new state starts from it, because running them takes
// ten times as long.
//
//go:embed schema.sql
var currentSchema string

// Schema is the number of the last migration.
const Schema = 53

// secondRelease is the schema of the second release. The first one has schema 1, and those between
// them were not released.
const secondRelease = 21

// migrate brings the schema up to date, one migration in each transaction. If it is up to date, migrate only
// reads.
func (s *Store) migrate(ctx context.Context) error {
	version, err := s.version(ctx)
	if err != nil {
		return err
	}
	if version > Schema {
		return fault.Hint(
			fault.New(fault.Failed, "%s was written by a newer iwx (schema %d; this version supports %d)", s.path, version, Schema),
			"upgrade iwx on this server")
	}
	if version > 1 && version < secondRelease {
		return fault.Hint(
			fault.New(fault.Failed, "%s was written by an unreleased version of iwx (schema %d), which this version cannot upgrade", s.path, version),
			"first install the release of 21 December 2026 and run iwx-cluster-setup status to upgrade it")
	}
	if version == Schema {
		return nil
	}
	for version < Schema {
		err := s.update(ctx, func(t *tx) error {
			// Another process may have been faster.
			if err := t.row("PRAGMA user_version", nil, []any{&version}); err != nil || version >= Schema {
				return err
			}
			if version == 0 {
				version = Schema
				err := t.runScript(currentSchema, version)
				t.conn.capture.begin() // Its first rows are no change for the log.
				return err
			}
			// One migration leads from the first release to the second.
			if version++; version == 2 {
				version = secondRelease
			}
			script, err := migrations.ReadFile(fmt.Sprintf("migration/%03d.sql", version))
			if err != nil {
				return err
			}
			err = t.runScript(string(script), version)
			if err == nil && version == 26 {
				err = t.recordFormerSites()
			}
			if err == nil && version == 39 {
				err = t.identifyServers()
			}
			if err == nil && version == 53 {
				err = t.indexEarlierPushes()
			}
			t.conn.capture.begin()
			if err == nil && version > secondRelease {
				// The log lacks this migration, and what processes of the earlier version write until they
				// end.
				err = t.noteUnrecordedChange()
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	// Write the WAL back, so that the version is in the file's header, where the packages' scripts
	// read it before an older iwx is installed. If readers prevent that, the last process that
	// closes the file does it.
	_, err = s.pool.ExecContext(ctx, "PRAGMA wal_checkpoint(TRUNCATE)")
	return s.explainWrite(err)
}

// runScript runs the statements that lead to a schema, and records its number. They cannot be prepared as one.
func (t *tx) runScript(script string, schema int) error {
	_, err := t.conn.raw.ExecContext(t.ctx, fmt.Sprintf("%s;\nPRAGMA user_version = %d", script, schema))
	return err
}

// Checkpoint copies the WAL into the database file, as far as readers allow
// without waiting, so that a copy of the file alone is nearly current. It does
// nothing if nothing was committed since the last time.
func (s *Store) Checkpoint(ctx context.Context) error {
	const longestCommit = 5 * time.Second // A commit counts only after its pages have reached the disk.
	wal := s.names[0] + "-wal"
	stamp := atomicfile.Stamp(wal)
	info, statErr := os.Stat(wal)
	settled := statErr == nil && wait.FileAge(info.ModTime()) > longestCommit
	if stamp == s.checkpointed.Load() {
		return s.explain(s.Check())
	}
	c, err := s.connect(ctx)
	if err != nil {
		return s.explain(err)
	}
	defer c.close()
	var busy, pages, copied int
	err = (&tx{ctx: ctx, conn: c}).row("PRAGMA wal_checkpoint(PASSIVE)", nil, []any{&busy, &pages, &copied})
	if err == nil && settled && busy == 0 && copied == pages {
		s.checkpointed.Store(stamp)
	}
	return s.explainWrite(err)
}

// version returns the number of the file's schema. It is the first access to the file: if that is empty,
// processes take turns here, since SQLite lets only one of them initialise it.
func (s *Store) version(ctx context.Context) (version int, err error) {
	if info, err := os.Stat(s.path); err == nil && info.Size() == 0 {
		if err := s.writers.enter(ctx); err != nil {
			return 0, err
		}
		defer s.writers.leave()
	}
	return getOne[int](ctx, s, "PRAGMA user_version")
}
