-- Manager: the newest pushes of each path that has been named in one. The rows outlive the erasure of their entries.
CREATE TABLE pushed (
    path TEXT NOT NULL,
    seq INTEGER NOT NULL,
    undone_by INTEGER NOT NULL DEFAULT 0,
    -- 1 if the server that queued the push had lost it, and has recovered it from the nodes.
    recovered INTEGER NOT NULL DEFAULT 0,
    PRIMARY KEY (path, seq)
) STRICT, WITHOUT ROWID;

-- Manager: the pushed files that a command of the baseline has changed, and how the last such command left them.
CREATE TABLE baseline_edit (
    path BLOB PRIMARY KEY,
    seq INTEGER NOT NULL,
    fingerprint TEXT NOT NULL
) STRICT;
