-- An account may send as a domain that it does not own. owner is the user who had the domain then, or ''.
CREATE TABLE mail_grant (
    user TEXT NOT NULL,
    domain TEXT NOT NULL,
    owner TEXT NOT NULL,
    PRIMARY KEY (user, domain)
) STRICT;

-- The user names that a new account has taken over from a deleted one.
CREATE TABLE reused_user (
    user TEXT PRIMARY KEY
) STRICT;

CREATE TRIGGER site_stopped_mail AFTER UPDATE OF spec ON site
WHEN json_extract(old.spec, '$.suspended') IS NOT json_extract(new.spec, '$.suspended')
    OR json_extract(old.spec, '$.gone') IS NOT json_extract(new.spec, '$.gone')
BEGIN UPDATE mail_revision SET revision = hex(randomblob(8)); END;
