-- Manager: the account that owns a domain, where that does not follow from the names of the sites.
CREATE TABLE domain_owner (
    name TEXT PRIMARY KEY,
    user TEXT NOT NULL
) STRICT, WITHOUT ROWID;

-- Manager: the rows that were set aside when an account gave up a domain, or was deleted.
CREATE TABLE former_part (
    user    TEXT NOT NULL,
    domain  TEXT NOT NULL,
    source  TEXT NOT NULL, -- the table
    sites   TEXT NOT NULL, -- the creation times of the account's sites, in JSON; a later user of that name has others
    content TEXT NOT NULL, -- the rows, as JSON objects in an array
    PRIMARY KEY (user, domain, source)
) STRICT;

CREATE INDEX site_account_suspended ON site (user) WHERE json_extract(spec, '$.account_suspended');
CREATE TRIGGER site_suspended_mail AFTER UPDATE OF spec ON site
WHEN json_extract(old.spec, '$.account_suspended') IS NOT json_extract(new.spec, '$.account_suspended')
BEGIN UPDATE mail_revision SET revision = hex(randomblob(8)); END;

-- The rest deals with what deleted and renamed sites have left behind so far.
CREATE TEMP TABLE released AS
SELECT n.value AS name, user, max(seq), json_array(json_extract(site, '$.created_at')) AS sites
FROM former_site, json_each(json_insert(coalesce(json_extract(site, '$.aliases'), '[]'), '$[#]', domain)) n
WHERE n.value IN (SELECT name FROM mail_domain UNION SELECT name FROM zone
                  UNION SELECT zone FROM zone_key UNION SELECT zone FROM dns_provider)
AND n.value NOT IN (SELECT name FROM site_name) GROUP BY n.value;

INSERT INTO former_part SELECT user, name, 'dns_provider', sites, json_array(json_object('zone', zone, 'provider', provider))
FROM released JOIN dns_provider ON zone = name WHERE NOT EXISTS (SELECT 1 FROM site_name s WHERE s.name GLOB '*.' || zone);
DELETE FROM dns_provider WHERE zone IN (SELECT domain FROM former_part WHERE source = 'dns_provider');

INSERT INTO former_part SELECT user, name, 'zone_key', sites, json_array(json_object('zone', zone, 'key', key, 'active', active))
FROM released JOIN zone_key ON zone = name WHERE name NOT IN (SELECT name FROM zone UNION SELECT zone FROM adopted_zone);
DELETE FROM zone_key WHERE zone IN (SELECT domain FROM former_part WHERE source = 'zone_key');

INSERT INTO domain_owner SELECT name, user FROM released
WHERE name IN (SELECT name FROM mail_domain UNION SELECT name FROM zone)
AND NOT EXISTS (SELECT 1 FROM site_name s WHERE released.name GLOB '*.' || s.name);
DROP TABLE released;
