-- Manager: the pushes and undos in the log, so that nothing has to read those that are no longer in effect.
CREATE TABLE push (
    seq INTEGER PRIMARY KEY,
    -- The paths that it names, each followed by a NUL.
    paths BLOB NOT NULL,
    queued_at INTEGER NOT NULL,
    -- 0 if its files were the same as in the push before.
    changes INTEGER NOT NULL,
    -- 1 for a push of the baseline.
    tracked INTEGER NOT NULL,
    -- The first of the pushes that it has overwritten, or itself.
    first INTEGER NOT NULL,
    -- The tracked push that has replaced all of its files, or 0.
    overwritten_by INTEGER NOT NULL DEFAULT 0,
    undone_by INTEGER NOT NULL DEFAULT 0
) STRICT;
CREATE INDEX push_overwritten ON push (overwritten_by) WHERE tracked;
CREATE INDEX push_undone ON push (undone_by) WHERE undone_by <> 0;

-- Manager: the paths that were once pushed with --sensitive.
CREATE TABLE secret_path (
    path BLOB PRIMARY KEY
) STRICT;
INSERT INTO secret_path SELECT DISTINCT CAST(path AS BLOB) FROM pushed JOIN log USING (seq) WHERE sensitive AND path <> '';

-- Manager: the secrets of the pushes up to seq, by keyed digest. They are erased once every member has them.
CREATE TABLE pending_secret (
    digest BLOB PRIMARY KEY,
    seq INTEGER NOT NULL,
    content BLOB NOT NULL
) STRICT;
