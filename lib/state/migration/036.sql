-- Manager: whether the DNS records of a mail domain are generated. Earlier versions copied them into its zone.
ALTER TABLE mail_domain ADD COLUMN derived INTEGER DEFAULT 0;

CREATE TRIGGER mail_domain_added AFTER INSERT ON mail_domain
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER mail_domain_changed AFTER UPDATE ON mail_domain
WHEN old.dkim <> new.dkim OR old.send_only <> new.send_only OR old.derived IS NOT new.derived
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER mail_domain_deleted AFTER DELETE ON mail_domain
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER mail_smart_host_added AFTER INSERT ON mail_smart_host
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER mail_smart_host_deleted AFTER DELETE ON mail_smart_host
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
