-- Manager: the servers that were the manager before a switchover or failover. DNS records still name them.
CREATE TABLE former_manager (
    name    TEXT PRIMARY KEY,
    address TEXT    NOT NULL,
    fence   TEXT    NOT NULL, -- standby.fence while it was the manager
    listed  INTEGER NOT NULL  -- the zones name it as a name server, even if it is not a member
) STRICT;

-- Manager: automatic failover. See lib/cluster/failover.
CREATE TABLE failover (
    id           INTEGER PRIMARY KEY CHECK (id = 1),
    witness      TEXT    NOT NULL DEFAULT '', -- node id; '': not armed
    secret       TEXT    NOT NULL DEFAULT '', -- from which corosync's key is derived
    paused_until INTEGER NOT NULL DEFAULT 0,
    test         INTEGER NOT NULL DEFAULT 0   -- counts the requests to test the fence
) STRICT;
