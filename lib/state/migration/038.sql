-- Manager: whether automatic failover also replaces a manager that answers, but is broken.
ALTER TABLE failover ADD COLUMN broken INTEGER NOT NULL DEFAULT 0;
