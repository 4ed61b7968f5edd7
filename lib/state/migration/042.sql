-- Manager: every address that the cluster has had, so that records can be found that name one that it has given up.
CREATE TABLE cluster_address (
    address TEXT PRIMARY KEY
) STRICT;

-- Manager: this has a row until the zones have been converted to the rule that an address replaces both families.
CREATE TABLE zone_upgrade (
    id INTEGER PRIMARY KEY CHECK (id = 1)
) STRICT;
INSERT INTO zone_upgrade SELECT 1 WHERE EXISTS (SELECT 1 FROM zone) OR EXISTS (SELECT 1 FROM site_name);
