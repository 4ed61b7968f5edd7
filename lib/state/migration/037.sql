-- Manager: the index covers sites with a shield too. Otherwise each reload of the profiles parses every site.
DROP INDEX site_login_limit;
CREATE INDEX site_login_limit ON site (domain)
WHERE coalesce(json_extract(spec, '$.login_limit'), json_extract(spec, '$.shield')) IS NOT NULL;
