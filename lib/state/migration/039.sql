-- Manager: which server was the manager from which epoch on. The last one is this server.
CREATE TABLE term (
    epoch  INTEGER PRIMARY KEY,
    server TEXT NOT NULL -- its ID in the table node, where it has the membership 'manager' until it is a node again
) STRICT;

-- Manager: where this server was in the queue when it became the manager. The cluster's first manager has no row.
CREATE TABLE backlog (
    id      INTEGER PRIMARY KEY CHECK (id = 1),
    start   INTEGER NOT NULL, -- as node.start
    seen    INTEGER NOT NULL, -- it has not run the entries of earlier managers after this record
    entries TEXT NOT NULL,    -- JSON: those up to that record that it has not run either
    begun   INTEGER NOT NULL  -- the one among them whose outcome is unknown, or 0
) STRICT;

-- Manager: the entries that iwx-queue run has run on the manager before it queued them.
CREATE TABLE ran_on_manager (
    seq INTEGER PRIMARY KEY
) STRICT;

-- Manager: the end of the log when a known server last joined again, and what it had already run by then, as JSON.
ALTER TABLE node ADD COLUMN rejoined INTEGER NOT NULL DEFAULT 0;
ALTER TABLE node ADD COLUMN resume TEXT NOT NULL DEFAULT '{}';
