-- former_filter has the value that filter had when the domain became send-only.
ALTER TABLE mail_domain ADD COLUMN former_filter TEXT;

-- filter_hosts is a JSON list of the MX hosts of the present or former filter, and NULL while they are unknown.
ALTER TABLE mail_domain ADD COLUMN filter_hosts TEXT;

-- mx is a mail.LastMX in JSON. From now on, move changes between 'waiting' and 'done' in both directions, and is
-- 'empty' for a domain that had no addresses when it became send-only.
ALTER TABLE mail_domain ADD COLUMN mx TEXT;
