-- Manager: what iwx has locked and disabled on the database server for a user's suspended sites, as DatabasePause in JSON.
CREATE TABLE database_pause (
    user  TEXT PRIMARY KEY,
    pause TEXT NOT NULL
) STRICT, WITHOUT ROWID;

CREATE INDEX site_query_timeout ON site (domain) WHERE json_extract(spec, '$.query_timeout') > 0;
