-- Manager: the last deleted site of each user name. A home, and its snapshots, go to another domain only if
-- the administrator names the user. recordFormerSites fills it from the log.
CREATE TABLE former_site (
    user        TEXT PRIMARY KEY,
    domain      TEXT NOT NULL,    -- its domain, or that of the site that has taken the user over
    since       TEXT NOT NULL,    -- RFC 3339: from when on the user's files are that domain's
    seq         INTEGER NOT NULL, -- the entry that deleted it
    site        TEXT NOT NULL,    -- site.Site, in JSON
    certificate BLOB NOT NULL,    -- with its key, as PEM; empty for none
    zones       TEXT NOT NULL     -- JSON object: the rows of table zone that went with it
) STRICT;
CREATE INDEX former_site_domain ON former_site (domain);

ALTER TABLE snapshot ADD COLUMN pruned INTEGER NOT NULL DEFAULT 0;      -- when expired snapshots were last removed
ALTER TABLE snapshot ADD COLUMN mail_marked INTEGER NOT NULL DEFAULT 0; -- the mailboxes' directory has had its marker file

-- Manager: the last result of verifying each part of a repository.
CREATE TABLE verification (
    repository TEXT NOT NULL,
    part       INTEGER NOT NULL, -- 0: the repository as a whole
    at         INTEGER NOT NULL,
    result     TEXT NOT NULL,    -- ok, repaired, damaged, failed
    detail     TEXT NOT NULL,
    PRIMARY KEY (repository, part)
) STRICT;
