-- The tracked files follow from the revisions in the log, so one index of all pushes replaces the two of their paths. The
-- old tables stay, since processes of the earlier version read them until the upgrade is over.
CREATE TABLE push_entry (
    seq INTEGER PRIMARY KEY,
    kind TEXT NOT NULL,
    queued_at INTEGER NOT NULL,
    changes INTEGER NOT NULL
) STRICT;
CREATE TRIGGER push_deleted AFTER DELETE ON log
BEGIN DELETE FROM push_entry WHERE seq = old.seq; END;

-- The manager keeps the content of every pushed file, and not only of secrets.
CREATE TABLE file_content (
    digest BLOB PRIMARY KEY,
    seq INTEGER NOT NULL,
    tracked INTEGER NOT NULL,
    content BLOB NOT NULL
) STRICT;
CREATE INDEX file_content_one_off ON file_content (seq) WHERE NOT tracked;
INSERT INTO file_content SELECT substr(digest, 1, 16), seq, true, content FROM pending_secret;
DELETE FROM pending_secret;
