-- Manager: several sites can share a user. SQLite cannot drop a constraint, so the tables are created again.
CREATE TABLE site_028 AS SELECT * FROM site;
CREATE TABLE site_name_028 AS SELECT * FROM site_name;
CREATE TABLE former_site_028 AS SELECT * FROM former_site;
-- Dropping site deletes the rows that refer to it.
CREATE TABLE acme_certificate_028 AS SELECT * FROM acme_certificate;
CREATE TABLE acme_record_028 AS SELECT * FROM acme_record;
DROP TABLE site_name;
DROP TABLE site;
DROP TABLE former_site;

CREATE TABLE site (
    domain TEXT PRIMARY KEY,
    user   TEXT    NOT NULL,
    uid    INTEGER NOT NULL,
    spec   TEXT    NOT NULL,          -- JSON of site.Spec
    seq    INTEGER NOT NULL,          -- the last entry of the queue about it
    purge  INTEGER NOT NULL DEFAULT 0 -- while it is being deleted: its files go too
) STRICT, WITHOUT ROWID;
CREATE TABLE site_name (
    name   TEXT PRIMARY KEY,
    domain TEXT NOT NULL REFERENCES site ON DELETE CASCADE
) STRICT, WITHOUT ROWID;
CREATE TABLE former_site (
    user        TEXT    NOT NULL,
    domain      TEXT    NOT NULL,
    since       TEXT    NOT NULL,
    seq         INTEGER NOT NULL,
    site        TEXT    NOT NULL,
    certificate BLOB    NOT NULL,
    zones       TEXT    NOT NULL,
    PRIMARY KEY (user, domain)
) STRICT;

INSERT INTO site SELECT domain, user, uid, spec, seq, purge FROM site_028;
INSERT INTO site_name SELECT name, domain FROM site_name_028;
INSERT INTO former_site SELECT user, domain, since, seq, site, certificate, zones FROM former_site_028;
INSERT INTO acme_certificate SELECT * FROM acme_certificate_028;
INSERT INTO acme_record SELECT * FROM acme_record_028;
DROP TABLE acme_certificate_028;
DROP TABLE acme_record_028;
DROP TABLE site_028;
DROP TABLE site_name_028;
DROP TABLE former_site_028;

CREATE INDEX site_user ON site (user);
CREATE INDEX site_by_uid ON site (uid);
CREATE INDEX former_site_domain ON former_site (domain);
CREATE INDEX site_certificate ON site (json_extract(spec, '$.certificate')) WHERE json_extract(spec, '$.certificate') IS NOT NULL;
CREATE INDEX site_challenges ON site (domain) WHERE json_extract(spec, '$.challenges') IS NOT NULL;
CREATE INDEX site_deleted ON site (domain) WHERE json_extract(spec, '$.gone') IS NOT NULL;
CREATE TRIGGER site_gone AFTER UPDATE OF spec ON site
WHEN coalesce(json_extract(old.spec, '$.gone'), 0) <> coalesce(json_extract(new.spec, '$.gone'), 0)
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER site_limited_mail AFTER UPDATE OF spec ON site
WHEN json_extract(old.spec, '$.mail_hourly') IS NOT json_extract(new.spec, '$.mail_hourly')
BEGIN UPDATE mail_revision SET revision = hex(randomblob(8)); END;
CREATE INDEX site_seq ON site (seq);
CREATE TRIGGER site_name_added AFTER INSERT ON site_name
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER site_name_added_mail AFTER INSERT ON site_name
BEGIN UPDATE mail_revision SET revision = hex(randomblob(8)); END;
CREATE TRIGGER site_name_changed AFTER UPDATE ON site_name
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER site_name_deleted AFTER DELETE ON site_name
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER site_name_deleted_mail AFTER DELETE ON site_name
BEGIN UPDATE mail_revision SET revision = hex(randomblob(8)); END;
CREATE INDEX site_name_domain ON site_name (domain);
