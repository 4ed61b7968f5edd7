-- Manager: the visitors that all servers block.
CREATE TABLE ban (
    network TEXT PRIMARY KEY,
    since   INTEGER NOT NULL,
    until   INTEGER NOT NULL, -- 0: until it is lifted
    who     TEXT    NOT NULL,
    reason  TEXT    NOT NULL
) STRICT, WITHOUT ROWID;

CREATE INDEX site_login_limit ON site (domain) WHERE json_extract(spec, '$.login_limit') IS NOT NULL;
