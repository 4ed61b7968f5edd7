-- Manager: the cluster only signs this domain's mail; its mailboxes are elsewhere.
ALTER TABLE mail_domain ADD COLUMN send_only INTEGER NOT NULL DEFAULT 0;

-- Manager: the cluster had mail before accounts had an hourly limit. See mail.Directory.AlertOnly.
ALTER TABLE mail_revision ADD COLUMN alert_only INTEGER NOT NULL DEFAULT 0;
UPDATE mail_revision SET alert_only = 1 WHERE EXISTS (SELECT 1 FROM mail_domain);
