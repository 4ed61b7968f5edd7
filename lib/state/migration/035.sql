-- Manager: the servers about which it sends no alerts for now.
CREATE TABLE silence (
    server TEXT PRIMARY KEY, -- its name, which a takeover does not change
    until  INTEGER NOT NULL,
    who    TEXT    NOT NULL,
    reason TEXT    NOT NULL
) STRICT, WITHOUT ROWID;
