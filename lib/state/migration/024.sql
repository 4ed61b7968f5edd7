-- The mail servers learn of a site's own limit.
CREATE TRIGGER IF NOT EXISTS site_limited_mail AFTER UPDATE OF spec ON site
WHEN json_extract(old.spec, '$.mail_hourly') IS NOT json_extract(new.spec, '$.mail_hourly')
BEGIN UPDATE mail_revision SET revision = hex(randomblob(8)); END;

-- Without rowids, SQLite looks up each row of an index on expressions, also if the index has all that is asked for.
ALTER TABLE site_here RENAME TO former_site_here;
CREATE TABLE site_here (
    domain TEXT PRIMARY KEY,
    server TEXT NOT NULL, -- the web server, as in site.Order
    spec   TEXT NOT NULL  -- site.Spec
) STRICT;
INSERT INTO site_here SELECT domain, server, spec FROM former_site_here;
DROP TABLE former_site_here;

-- Where thousands of sites have long specs, these find the few that a query is about.
CREATE INDEX IF NOT EXISTS site_deleted ON site (domain) WHERE json_extract(spec, '$.gone') IS NOT NULL;
CREATE INDEX IF NOT EXISTS site_certificate ON site (json_extract(spec, '$.certificate')) WHERE json_extract(spec, '$.certificate') IS NOT NULL;
CREATE INDEX IF NOT EXISTS site_seq ON site (seq);
CREATE INDEX IF NOT EXISTS site_here_crontab ON site_here (domain) WHERE json_extract(spec, '$.crontab') IS NOT NULL;
CREATE INDEX IF NOT EXISTS site_here_keys ON site_here (domain) WHERE json_extract(spec, '$.keys') IS NOT NULL;

-- What a change of one site has to know of all others, without reading their specs.
CREATE INDEX IF NOT EXISTS site_here_outline ON site_here (domain, json_extract(spec, '$.aliases'), json_extract(spec, '$.uid'), json_extract(spec, '$.certificate'), json_extract(spec, '$.suspended'));
