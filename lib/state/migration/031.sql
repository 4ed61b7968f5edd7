-- Manager: acme.History as JSON.
ALTER TABLE acme_certificate ADD COLUMN history TEXT NOT NULL DEFAULT '{}';

-- Manager: the outside DNS providers that create the records for ACME challenges, as acme.Provider in JSON.
CREATE TABLE dns_provider (
    zone     TEXT PRIMARY KEY,
    provider TEXT NOT NULL
) STRICT, WITHOUT ROWID;

-- Manager: the DNSSEC keys. A key outlives its zone, since the parent may still have the DS record.
CREATE TABLE zone_key (
    zone   TEXT PRIMARY KEY,
    key    TEXT    NOT NULL,           -- dns.SigningKey as JSON
    active INTEGER NOT NULL,
    parent TEXT    NOT NULL DEFAULT '' -- dns.Delegation as JSON
) STRICT, WITHOUT ROWID;
CREATE TRIGGER zone_key_added AFTER INSERT ON zone_key
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER zone_key_changed AFTER UPDATE ON zone_key WHEN old.active <> new.active
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
