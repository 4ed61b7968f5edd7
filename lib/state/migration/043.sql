-- publish says whether the sites and mail may have a virtual IP as their address; see lb.Publish. The default is for the
-- rows of earlier versions, including those that arrive through the log.
ALTER TABLE vip ADD COLUMN publish TEXT NOT NULL DEFAULT 'kept';
