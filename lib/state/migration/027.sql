-- Manager: how far the promotion or restore has come that made this server the manager. See lib/ops/takeover.
CREATE TABLE takeover (
    id     INTEGER PRIMARY KEY CHECK (id = 1),
    phase  TEXT    NOT NULL,
    node   TEXT    NOT NULL, -- the id that this server had as the standby; '' after a restore
    backup INTEGER NOT NULL  -- when the backup was made
) STRICT;

-- Manager: it handed over to its successor in a switchover.
ALTER TABLE fence ADD COLUMN handed_over INTEGER NOT NULL DEFAULT 0;
