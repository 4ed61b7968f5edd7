-- filter is NULL unless the domain's mail arrives through an outside filter, and then a JSON list of its address ranges.
ALTER TABLE mail_domain ADD COLUMN filter TEXT;

-- move is NULL unless a send-only domain has had its mailboxes here. It is 'waiting' until the public MX record leads
-- elsewhere, and then 'done'.
ALTER TABLE mail_domain ADD COLUMN move TEXT;

DROP TRIGGER mail_domain_changed;
CREATE TRIGGER mail_domain_changed AFTER UPDATE ON mail_domain
WHEN old.dkim <> new.dkim OR old.send_only <> new.send_only OR old.derived IS NOT new.derived OR old.filter IS NOT new.filter
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
