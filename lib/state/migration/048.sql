-- The parts of pushes, each stored once. For such an entry, the column body of the log has only a stub.
CREATE TABLE piece (
    id INTEGER PRIMARY KEY,
    digest BLOB NOT NULL UNIQUE,
    content BLOB NOT NULL
) STRICT;

-- The pieces that make up the body of an entry, in order.
CREATE TABLE log_piece (
    seq INTEGER NOT NULL,
    position INTEGER NOT NULL,
    piece INTEGER NOT NULL,
    PRIMARY KEY (seq, position)
) STRICT, WITHOUT ROWID;
CREATE INDEX log_piece_piece ON log_piece (piece);

-- These are triggers, because recovery deletes records while foreign keys are off.
CREATE TRIGGER log_deleted AFTER DELETE ON log
BEGIN DELETE FROM log_piece WHERE seq = old.seq; END;
CREATE TRIGGER log_piece_deleted AFTER DELETE ON log_piece
BEGIN DELETE FROM piece WHERE id = old.piece AND NOT EXISTS (SELECT 1 FROM log_piece WHERE piece = old.piece); END;

-- The pushes that cannot be cancelled or undone, because earlier versions of their files have been erased.
CREATE TABLE final_push (
    seq INTEGER PRIMARY KEY
) STRICT;
