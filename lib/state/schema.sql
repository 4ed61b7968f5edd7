-- Schema 53, generated from migration/*.sql, where comments explain the tables. Do not edit; run:
--   go test ./lib/state -run SchemaFile -update

CREATE TABLE identity (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    role TEXT NOT NULL CHECK (role IN ('manager', 'node')),
    cluster_id TEXT NOT NULL,
    cluster_name TEXT NOT NULL,
    node_id TEXT NOT NULL,
    name TEXT NOT NULL,
    machine_id TEXT NOT NULL,
    manager TEXT NOT NULL,
    others TEXT NOT NULL DEFAULT '',
    address TEXT NOT NULL,
    log_key BLOB NOT NULL,
    start INTEGER NOT NULL,
    recovery TEXT NOT NULL,
    setup_at INTEGER NOT NULL,
    signs INTEGER NOT NULL DEFAULT 0
) STRICT;

CREATE TABLE undo (
    id INTEGER PRIMARY KEY,
    kind TEXT NOT NULL,
    target TEXT NOT NULL,
    at INTEGER NOT NULL,
    UNIQUE (kind, target)
) STRICT;

CREATE TABLE log (
    seq INTEGER PRIMARY KEY,
    epoch INTEGER NOT NULL,
    kind INTEGER NOT NULL,
    targets BLOB NOT NULL,
    digest BLOB NOT NULL,
    hash BLOB NOT NULL,
    body BLOB,
    erased INTEGER NOT NULL DEFAULT 0,
    sensitive INTEGER NOT NULL DEFAULT 0,
    sig BLOB
) STRICT;
CREATE INDEX log_sensitive ON log (seq) WHERE sensitive = 1 AND erased = 0;
CREATE INDEX log_change ON log (seq) WHERE targets = x'0101010302057374617465';
CREATE INDEX log_baseline ON log (seq) WHERE kind = 1 AND erased = 0 AND substr(targets, 1, 4) = x'01010102';
CREATE TRIGGER log_deleted AFTER DELETE ON log
BEGIN DELETE FROM log_piece WHERE seq = old.seq; END;
CREATE INDEX log_users ON log (seq) WHERE substr(body, 1, 25) = x'0101086977782d6e6f64650105757365727301056170706c79'
    AND substr(targets, 1, 4) = x'01010102';
CREATE TRIGGER push_deleted AFTER DELETE ON log
BEGIN DELETE FROM push_entry WHERE seq = old.seq; END;

CREATE TABLE void (
    seq INTEGER NOT NULL,
    node TEXT NOT NULL,
    disposition TEXT NOT NULL,
    who TEXT NOT NULL,
    reason TEXT NOT NULL,
    at INTEGER NOT NULL,
    record INTEGER NOT NULL,
    PRIMARY KEY (seq, node)
) STRICT, WITHOUT ROWID;

CREATE TABLE held (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    targets BLOB NOT NULL,
    body BLOB NOT NULL,
    pid INTEGER NOT NULL,
    boot TEXT NOT NULL,
    at INTEGER NOT NULL,
    child_pid INTEGER NOT NULL DEFAULT 0,
    child TEXT NOT NULL DEFAULT ''
) STRICT;

CREATE TABLE attempt (
    id INTEGER PRIMARY KEY,
    node TEXT NOT NULL,
    epoch INTEGER NOT NULL,
    seq INTEGER NOT NULL,
    attempt INTEGER NOT NULL,
    boot TEXT NOT NULL,
    started INTEGER NOT NULL,
    ended INTEGER,
    duration INTEGER NOT NULL DEFAULT 0,
    limit_ms INTEGER NOT NULL DEFAULT 0,
    outcome TEXT NOT NULL DEFAULT '',
    code INTEGER NOT NULL DEFAULT 0,
    signal TEXT NOT NULL DEFAULT '',
    error TEXT NOT NULL DEFAULT '',
    out_head BLOB,
    out_tail BLOB,
    out_size INTEGER NOT NULL DEFAULT 0,
    err_head BLOB,
    err_tail BLOB,
    err_size INTEGER NOT NULL DEFAULT 0,
    note TEXT NOT NULL DEFAULT '',
    UNIQUE (seq, node, epoch, attempt)
) STRICT;
CREATE INDEX attempt_node ON attempt (node);

CREATE TABLE journal (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    done INTEGER NOT NULL DEFAULT 0,
    retry_at INTEGER NOT NULL DEFAULT 0,
    retry_seen INTEGER NOT NULL DEFAULT 0,
    reported INTEGER NOT NULL DEFAULT 0
) STRICT;

CREATE TABLE contact (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    heard_at INTEGER NOT NULL DEFAULT 0,
    silent_at INTEGER NOT NULL DEFAULT 0,
    reason TEXT NOT NULL DEFAULT '',
    error TEXT NOT NULL DEFAULT '',
    hint TEXT NOT NULL DEFAULT '',
    epoch INTEGER NOT NULL DEFAULT 0,
    head INTEGER NOT NULL DEFAULT 0,
    orders TEXT NOT NULL DEFAULT '{}'
) STRICT;

CREATE TABLE profile (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    version TEXT NOT NULL,
    document TEXT NOT NULL,
    status TEXT NOT NULL DEFAULT '{}'
) STRICT;

CREATE TABLE profile_item (
    id INTEGER PRIMARY KEY,
    kind TEXT NOT NULL,
    name TEXT NOT NULL,
    spec TEXT NOT NULL,
    UNIQUE (kind, name)
) STRICT;

CREATE TABLE node (
    id TEXT PRIMARY KEY,
    name TEXT NOT NULL,
    membership TEXT NOT NULL,
    address TEXT NOT NULL,
    machine_id TEXT NOT NULL,
    facts TEXT NOT NULL,
    cert_serial TEXT NOT NULL,
    cert_expires INTEGER NOT NULL,
    start INTEGER NOT NULL,
    joined_at INTEGER NOT NULL,
    ended_at INTEGER NOT NULL DEFAULT 0,
    ended_by TEXT NOT NULL DEFAULT '',
    last_seen INTEGER NOT NULL DEFAULT 0,
    silent_since INTEGER NOT NULL DEFAULT 0,
    refused TEXT NOT NULL DEFAULT '',
    status TEXT NOT NULL DEFAULT '{}',
    paused INTEGER NOT NULL DEFAULT 0,
    retry INTEGER NOT NULL DEFAULT 0,
    retry_seq INTEGER NOT NULL DEFAULT 0,
    look INTEGER NOT NULL DEFAULT 0,
    trial TEXT NOT NULL DEFAULT '',
    tail TEXT NOT NULL DEFAULT '{}',
    connects TEXT NOT NULL DEFAULT '',
    former TEXT NOT NULL DEFAULT '',
    heard_since INTEGER NOT NULL DEFAULT 0,
    facts_at INTEGER NOT NULL DEFAULT 0,
    fetched INTEGER NOT NULL DEFAULT 0,
    awaited INTEGER NOT NULL DEFAULT 0,
    went_back TEXT NOT NULL DEFAULT '',
    cert_key TEXT NOT NULL DEFAULT '',
    former_serial TEXT NOT NULL DEFAULT '',
    last_expiry INTEGER NOT NULL DEFAULT 0,
    rekey TEXT NOT NULL DEFAULT '',
    shares_key INTEGER NOT NULL DEFAULT 0,
    proves INTEGER NOT NULL DEFAULT 0,
    logs TEXT NOT NULL DEFAULT '',
    serves_mail INTEGER NOT NULL DEFAULT 0,
    stop_seq INTEGER NOT NULL DEFAULT 0,
    stop_by TEXT NOT NULL DEFAULT '',
    rejoined INTEGER NOT NULL DEFAULT 0,
    resume TEXT NOT NULL DEFAULT '{}'
) STRICT, WITHOUT ROWID;
CREATE UNIQUE INDEX node_name ON node (name) WHERE membership IN ('member', 'leaving');
CREATE UNIQUE INDEX node_machine ON node (machine_id) WHERE membership IN ('member', 'leaving');

CREATE TABLE token (
    id TEXT PRIMARY KEY,
    name TEXT NOT NULL,
    hash BLOB NOT NULL,
    address TEXT NOT NULL DEFAULT '',
    start_from TEXT NOT NULL,
    rejoin TEXT NOT NULL DEFAULT '',
    created_at INTEGER NOT NULL,
    expires_at INTEGER NOT NULL,
    revoked_at INTEGER NOT NULL DEFAULT 0,
    used_at INTEGER NOT NULL DEFAULT 0,
    used_by TEXT NOT NULL DEFAULT '',
    key_hash BLOB,
    node TEXT NOT NULL DEFAULT '',
    answer BLOB,
    standby INTEGER NOT NULL DEFAULT 0
) STRICT, WITHOUT ROWID;

CREATE TABLE roll (
    seq INTEGER PRIMARY KEY
) STRICT;

CREATE TABLE turn (
    seq INTEGER NOT NULL REFERENCES roll ON DELETE CASCADE,
    node TEXT NOT NULL,
    stage TEXT NOT NULL,
    since INTEGER NOT NULL,
    drained INTEGER NOT NULL,
    pools TEXT NOT NULL,
    left TEXT NOT NULL,
    PRIMARY KEY (seq, node)
) STRICT, WITHOUT ROWID;

CREATE TABLE epoch (
    epoch INTEGER PRIMARY KEY,
    since INTEGER NOT NULL
) STRICT;

CREATE TABLE backup (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    name TEXT NOT NULL,
    size INTEGER NOT NULL,
    sha256 TEXT NOT NULL,
    at INTEGER NOT NULL,
    standby TEXT NOT NULL DEFAULT ''
) STRICT;

CREATE TABLE withdrawn (
    epoch INTEGER NOT NULL,
    seq INTEGER NOT NULL,
    hash BLOB NOT NULL PRIMARY KEY
) STRICT;

CREATE TABLE tail (
    node TEXT NOT NULL,
    seq INTEGER NOT NULL,
    epoch INTEGER NOT NULL,
    kind INTEGER NOT NULL,
    targets BLOB NOT NULL,
    digest BLOB NOT NULL,
    hash BLOB NOT NULL,
    body BLOB,
    erased INTEGER NOT NULL,
    UNIQUE (node, seq)
) STRICT;

CREATE TABLE fence (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    own INTEGER NOT NULL,
    epoch INTEGER NOT NULL,
    node TEXT NOT NULL,
    at INTEGER NOT NULL,
    reason TEXT NOT NULL DEFAULT '',
    handed_over INTEGER NOT NULL DEFAULT 0
) STRICT;

CREATE TABLE op (
    op TEXT NOT NULL,
    digest BLOB NOT NULL,
    at INTEGER NOT NULL,
    PRIMARY KEY (op, digest)
) STRICT, WITHOUT ROWID;

CREATE TABLE balancing (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    engine TEXT NOT NULL DEFAULT '',
    external INTEGER NOT NULL DEFAULT 0,
    stopped INTEGER NOT NULL DEFAULT 0
) STRICT;

CREATE TABLE vip (
    addr TEXT PRIMARY KEY,
    added_at INTEGER NOT NULL,
    publish TEXT NOT NULL DEFAULT 'kept'
) STRICT, WITHOUT ROWID;

CREATE TABLE policy (
    vip TEXT NOT NULL REFERENCES vip,
    port INTEGER NOT NULL,
    policy TEXT NOT NULL,
    PRIMARY KEY (vip, port)
) STRICT, WITHOUT ROWID;

CREATE TABLE drain (
    server TEXT NOT NULL,
    service TEXT NOT NULL,
    since INTEGER NOT NULL,
    who TEXT NOT NULL,
    PRIMARY KEY (server, service)
) STRICT, WITHOUT ROWID;

CREATE TABLE verdict (
    target TEXT PRIMARY KEY,
    verdict TEXT NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE site_uid (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    last INTEGER NOT NULL
) STRICT;

CREATE TABLE intent (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    intent TEXT NOT NULL
) STRICT;

CREATE TABLE certificate (
    digest TEXT PRIMARY KEY,
    pem BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE adopted_zone (
    zone TEXT PRIMARY KEY
) STRICT, WITHOUT ROWID;
CREATE TRIGGER adopted_zone_added AFTER INSERT ON adopted_zone
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER adopted_zone_changed AFTER UPDATE ON adopted_zone
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER adopted_zone_deleted AFTER DELETE ON adopted_zone
BEGIN UPDATE zones_revision SET revision = revision + 1; END;

CREATE TABLE zone (
    name TEXT PRIMARY KEY,
    zone TEXT NOT NULL
) STRICT, WITHOUT ROWID;
CREATE TRIGGER zone_added AFTER INSERT ON zone
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER zone_changed AFTER UPDATE ON zone WHEN old.name <> new.name OR old.zone <> new.zone
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER zone_deleted AFTER DELETE ON zone
BEGIN UPDATE zones_revision SET revision = revision + 1; END;

CREATE TABLE reload (
    kind TEXT NOT NULL,
    name TEXT NOT NULL,
    requested INTEGER NOT NULL,
    urgent INTEGER NOT NULL,
    tried INTEGER NOT NULL,
    loaded INTEGER NOT NULL,
    last INTEGER NOT NULL,
    error TEXT NOT NULL,
    held INTEGER NOT NULL DEFAULT 0,
    PRIMARY KEY (kind, name)
) STRICT, WITHOUT ROWID;

CREATE TABLE transfer_key (
    node TEXT PRIMARY KEY,
    secret TEXT NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE acme_record (
    domain TEXT NOT NULL REFERENCES site (domain) ON DELETE CASCADE,
    name TEXT NOT NULL,
    text TEXT NOT NULL,
    PRIMARY KEY (domain, name, text)
) STRICT;
CREATE TRIGGER acme_record_added AFTER INSERT ON acme_record
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER acme_record_deleted AFTER DELETE ON acme_record
BEGIN UPDATE zones_revision SET revision = revision + 1; END;

CREATE TABLE zones_revision (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    revision INTEGER NOT NULL
) STRICT;

CREATE TABLE former_uid (
    uid INTEGER PRIMARY KEY
) STRICT;

CREATE TABLE acme_account (
    directory TEXT PRIMARY KEY,
    key BLOB NOT NULL,
    url TEXT NOT NULL
) STRICT;

CREATE TABLE acme_certificate (
    domain TEXT PRIMARY KEY REFERENCES site (domain) ON DELETE CASCADE,
    aliases TEXT NOT NULL,
    digest TEXT NOT NULL,
    pem BLOB NOT NULL,
    next INTEGER NOT NULL,
    failures INTEGER NOT NULL,
    error TEXT NOT NULL,
    look INTEGER NOT NULL DEFAULT 0,
    history TEXT NOT NULL DEFAULT '{}'
) STRICT;
CREATE INDEX acme_certificate_digest ON acme_certificate (digest);

CREATE TABLE settings (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    text TEXT NOT NULL
) STRICT;

CREATE TABLE data_key (
    generation INTEGER PRIMARY KEY,
    key BLOB NOT NULL,
    sealed BLOB NOT NULL,
    state INTEGER NOT NULL DEFAULT 0,
    whole INTEGER NOT NULL DEFAULT 1,
    ended INTEGER NOT NULL DEFAULT 0,
    size INTEGER NOT NULL DEFAULT 0,
    state_size INTEGER NOT NULL DEFAULT 0,
    standby TEXT NOT NULL DEFAULT ''
) STRICT;

CREATE TABLE mail_domain (
    name TEXT PRIMARY KEY,
    dkim TEXT NOT NULL DEFAULT '',
    send_only INTEGER NOT NULL DEFAULT 0,
    lists TEXT NOT NULL DEFAULT '',
    derived INTEGER DEFAULT 0,
    filter TEXT,
    move TEXT,
    former_filter TEXT,
    filter_hosts TEXT,
    mx TEXT
) STRICT;
CREATE TRIGGER mail_domain_added AFTER INSERT ON mail_domain
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER mail_domain_deleted AFTER DELETE ON mail_domain
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER mail_domain_changed AFTER UPDATE ON mail_domain
WHEN old.dkim <> new.dkim OR old.send_only <> new.send_only OR old.derived IS NOT new.derived OR old.filter IS NOT new.filter
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE INDEX mail_domain_notable ON mail_domain (name)
WHERE move = 'waiting' OR coalesce(filter, former_filter) IS NOT NULL
    OR instr(mx, iif(send_only, '"here":true', '"here":false')) OR instr(mx, '"doubt"') OR instr(mx, '"unsteady"');

CREATE TABLE mail_address (
    name TEXT PRIMARY KEY,
    address TEXT NOT NULL
) STRICT;

CREATE TABLE mail_revision (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    revision TEXT NOT NULL,
    alert_only INTEGER NOT NULL DEFAULT 0
) STRICT;

CREATE TABLE standby (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    node TEXT NOT NULL,
    recipient TEXT NOT NULL
) STRICT;

CREATE TABLE snapshot (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    repository TEXT NOT NULL,
    at INTEGER NOT NULL,
    failed_at INTEGER NOT NULL,
    error TEXT NOT NULL,
    began INTEGER NOT NULL DEFAULT 0,
    pruned INTEGER NOT NULL DEFAULT 0,
    mail_marked INTEGER NOT NULL DEFAULT 0
) STRICT;

CREATE TABLE mail_lost (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    at INTEGER NOT NULL
) STRICT;

CREATE TABLE alert (
    way TEXT PRIMARY KEY,
    memory TEXT NOT NULL
) STRICT;

CREATE TABLE traffic (
    domain TEXT NOT NULL,
    day TEXT NOT NULL,
    requests INTEGER NOT NULL,
    bytes INTEGER NOT NULL,
    PRIMARY KEY (domain, day)
) STRICT, WITHOUT ROWID;

CREATE TABLE traffic_part (
    counter TEXT NOT NULL,
    domain TEXT NOT NULL,
    day TEXT NOT NULL,
    requests INTEGER NOT NULL,
    bytes INTEGER NOT NULL,
    at INTEGER NOT NULL,
    PRIMARY KEY (counter, domain, day)
) STRICT, WITHOUT ROWID;

CREATE TABLE traffic_server (
    node TEXT PRIMARY KEY,
    at INTEGER NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE site_here (
    domain TEXT PRIMARY KEY,
    server TEXT NOT NULL,
    spec TEXT NOT NULL
) STRICT;
CREATE INDEX site_here_crontab ON site_here (domain) WHERE json_extract(spec, '$.crontab') IS NOT NULL;
CREATE INDEX site_here_keys ON site_here (domain) WHERE json_extract(spec, '$.keys') IS NOT NULL;
CREATE INDEX site_here_outline ON site_here (domain, json_extract(spec, '$.aliases'), json_extract(spec, '$.uid'), json_extract(spec, '$.certificate'), json_extract(spec, '$.suspended'));

CREATE TABLE verification (
    repository TEXT NOT NULL,
    part INTEGER NOT NULL,
    at INTEGER NOT NULL,
    result TEXT NOT NULL,
    detail TEXT NOT NULL,
    PRIMARY KEY (repository, part)
) STRICT;

CREATE TABLE takeover (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    phase TEXT NOT NULL,
    node TEXT NOT NULL,
    backup INTEGER NOT NULL
) STRICT;

CREATE TABLE former_manager (
    name TEXT PRIMARY KEY,
    address TEXT NOT NULL,
    fence TEXT NOT NULL,
    listed INTEGER NOT NULL
) STRICT;

CREATE TABLE failover (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    witness TEXT NOT NULL DEFAULT '',
    secret TEXT NOT NULL DEFAULT '',
    paused_until INTEGER NOT NULL DEFAULT 0,
    test INTEGER NOT NULL DEFAULT 0,
    broken INTEGER NOT NULL DEFAULT 0
) STRICT;

CREATE TABLE site (
    domain TEXT PRIMARY KEY,
    user TEXT NOT NULL,
    uid INTEGER NOT NULL,
    spec TEXT NOT NULL,
    seq INTEGER NOT NULL,
    purge INTEGER NOT NULL DEFAULT 0
) STRICT, WITHOUT ROWID;
CREATE INDEX site_user ON site (user);
CREATE INDEX site_by_uid ON site (uid);
CREATE INDEX site_certificate ON site (json_extract(spec, '$.certificate')) WHERE json_extract(spec, '$.certificate') IS NOT NULL;
CREATE INDEX site_challenges ON site (domain) WHERE json_extract(spec, '$.challenges') IS NOT NULL;
CREATE INDEX site_deleted ON site (domain) WHERE json_extract(spec, '$.gone') IS NOT NULL;
CREATE TRIGGER site_gone AFTER UPDATE OF spec ON site
WHEN coalesce(json_extract(old.spec, '$.gone'), 0) <> coalesce(json_extract(new.spec, '$.gone'), 0)
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER site_limited_mail AFTER UPDATE OF spec ON site
WHEN json_extract(old.spec, '$.mail_hourly') IS NOT json_extract(new.spec, '$.mail_hourly')
BEGIN UPDATE mail_revision SET revision = hex(randomblob(8)); END;
CREATE INDEX site_seq ON site (seq);
CREATE INDEX site_query_timeout ON site (domain) WHERE json_extract(spec, '$.query_timeout') > 0;
CREATE INDEX site_account_suspended ON site (user) WHERE json_extract(spec, '$.account_suspended');
CREATE TRIGGER site_suspended_mail AFTER UPDATE OF spec ON site
WHEN json_extract(old.spec, '$.account_suspended') IS NOT json_extract(new.spec, '$.account_suspended')
BEGIN UPDATE mail_revision SET revision = hex(randomblob(8)); END;
CREATE INDEX site_login_limit ON site (domain)
WHERE coalesce(json_extract(spec, '$.login_limit'), json_extract(spec, '$.shield')) IS NOT NULL;
CREATE TRIGGER site_stopped_mail AFTER UPDATE OF spec ON site
WHEN json_extract(old.spec, '$.suspended') IS NOT json_extract(new.spec, '$.suspended')
    OR json_extract(old.spec, '$.gone') IS NOT json_extract(new.spec, '$.gone')
BEGIN UPDATE mail_revision SET revision = hex(randomblob(8)); END;

CREATE TABLE site_name (
    name TEXT PRIMARY KEY,
    domain TEXT NOT NULL REFERENCES site ON DELETE CASCADE
) STRICT, WITHOUT ROWID;
CREATE TRIGGER site_name_added AFTER INSERT ON site_name
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER site_name_added_mail AFTER INSERT ON site_name
BEGIN UPDATE mail_revision SET revision = hex(randomblob(8)); END;
CREATE TRIGGER site_name_changed AFTER UPDATE ON site_name
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER site_name_deleted AFTER DELETE ON site_name
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER site_name_deleted_mail AFTER DELETE ON site_name
BEGIN UPDATE mail_revision SET revision = hex(randomblob(8)); END;
CREATE INDEX site_name_domain ON site_name (domain);

CREATE TABLE former_site (
    user TEXT NOT NULL,
    domain TEXT NOT NULL,
    since TEXT NOT NULL,
    seq INTEGER NOT NULL,
    site TEXT NOT NULL,
    certificate BLOB NOT NULL,
    zones TEXT NOT NULL,
    PRIMARY KEY (user, domain)
) STRICT;
CREATE INDEX former_site_domain ON former_site (domain);

CREATE TABLE ban (
    network TEXT PRIMARY KEY,
    since INTEGER NOT NULL,
    until INTEGER NOT NULL,
    who TEXT NOT NULL,
    reason TEXT NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE dns_provider (
    zone TEXT PRIMARY KEY,
    provider TEXT NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE zone_key (
    zone TEXT PRIMARY KEY,
    key TEXT NOT NULL,
    active INTEGER NOT NULL,
    parent TEXT NOT NULL DEFAULT ''
) STRICT, WITHOUT ROWID;
CREATE TRIGGER zone_key_added AFTER INSERT ON zone_key
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER zone_key_changed AFTER UPDATE ON zone_key WHEN old.active <> new.active
BEGIN UPDATE zones_revision SET revision = revision + 1; END;

CREATE TABLE database_pause (
    user TEXT PRIMARY KEY,
    pause TEXT NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE mail_smart_host (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    host TEXT NOT NULL
) STRICT;
CREATE TRIGGER mail_smart_host_added AFTER INSERT ON mail_smart_host
BEGIN UPDATE zones_revision SET revision = revision + 1; END;
CREATE TRIGGER mail_smart_host_deleted AFTER DELETE ON mail_smart_host
BEGIN UPDATE zones_revision SET revision = revision + 1; END;

CREATE TABLE domain_owner (
    name TEXT PRIMARY KEY,
    user TEXT NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE former_part (
    user TEXT NOT NULL,
    domain TEXT NOT NULL,
    source TEXT NOT NULL,
    sites TEXT NOT NULL,
    content TEXT NOT NULL,
    PRIMARY KEY (user, domain, source)
) STRICT;

CREATE TABLE silence (
    server TEXT PRIMARY KEY,
    until INTEGER NOT NULL,
    who TEXT NOT NULL,
    reason TEXT NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE term (
    epoch INTEGER PRIMARY KEY,
    server TEXT NOT NULL
) STRICT;

CREATE TABLE backlog (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    start INTEGER NOT NULL,
    seen INTEGER NOT NULL,
    entries TEXT NOT NULL,
    begun INTEGER NOT NULL
) STRICT;

CREATE TABLE ran_on_manager (
    seq INTEGER PRIMARY KEY
) STRICT;

CREATE TABLE mail_grant (
    user TEXT NOT NULL,
    domain TEXT NOT NULL,
    owner TEXT NOT NULL,
    PRIMARY KEY (user, domain)
) STRICT;

CREATE TABLE reused_user (
    user TEXT PRIMARY KEY
) STRICT;

CREATE TABLE cluster_address (
    address TEXT PRIMARY KEY
) STRICT;

CREATE TABLE zone_upgrade (
    id INTEGER PRIMARY KEY CHECK (id = 1)
) STRICT;

CREATE TABLE pushed (
    path TEXT NOT NULL,
    seq INTEGER NOT NULL,
    undone_by INTEGER NOT NULL DEFAULT 0,
    recovered INTEGER NOT NULL DEFAULT 0,
    PRIMARY KEY (path, seq)
) STRICT, WITHOUT ROWID;

CREATE TABLE baseline_edit (
    path BLOB PRIMARY KEY,
    seq INTEGER NOT NULL,
    fingerprint TEXT NOT NULL
) STRICT;

CREATE TABLE push (
    seq INTEGER PRIMARY KEY,
    paths BLOB NOT NULL,
    queued_at INTEGER NOT NULL,
    changes INTEGER NOT NULL,
    tracked INTEGER NOT NULL,
    first INTEGER NOT NULL,
    overwritten_by INTEGER NOT NULL DEFAULT 0,
    undone_by INTEGER NOT NULL DEFAULT 0
) STRICT;
CREATE INDEX push_overwritten ON push (overwritten_by) WHERE tracked;
CREATE INDEX push_undone ON push (undone_by) WHERE undone_by <> 0;
CREATE INDEX push_paths ON push (paths, overwritten_by) WHERE tracked;

CREATE TABLE secret_path (
    path BLOB PRIMARY KEY
) STRICT;

CREATE TABLE pending_secret (
    digest BLOB PRIMARY KEY,
    seq INTEGER NOT NULL,
    content BLOB NOT NULL
) STRICT;

CREATE TABLE piece (
    id INTEGER PRIMARY KEY,
    digest BLOB NOT NULL UNIQUE,
    content BLOB NOT NULL
) STRICT;

CREATE TABLE log_piece (
    seq INTEGER NOT NULL,
    position INTEGER NOT NULL,
    piece INTEGER NOT NULL,
    PRIMARY KEY (seq, position)
) STRICT, WITHOUT ROWID;
CREATE INDEX log_piece_piece ON log_piece (piece);
CREATE TRIGGER log_piece_deleted AFTER DELETE ON log_piece
BEGIN DELETE FROM piece WHERE id = old.piece AND NOT EXISTS (SELECT 1 FROM log_piece WHERE piece = old.piece); END;

CREATE TABLE final_push (
    seq INTEGER PRIMARY KEY
) STRICT;

CREATE TABLE user_sharing (
    id INTEGER PRIMARY KEY CHECK (id = 1)
) STRICT;

CREATE TABLE shared_user (
    key TEXT PRIMARY KEY,
    record TEXT NOT NULL,
    seq INTEGER NOT NULL,
    pending INTEGER NOT NULL,
    installed INTEGER NOT NULL DEFAULT 0,
    problem TEXT NOT NULL DEFAULT '',
    created INTEGER NOT NULL DEFAULT 0
) STRICT, WITHOUT ROWID;
CREATE INDEX shared_user_open ON shared_user (key) WHERE pending OR problem <> '';
CREATE INDEX shared_user_installed ON shared_user (key) WHERE installed <> 0 AND record ->> 'deleted' IS NULL;

CREATE TABLE user_progress (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    epoch INTEGER NOT NULL DEFAULT 0,
    seq INTEGER NOT NULL DEFAULT 0,
    review TEXT NOT NULL DEFAULT '{}'
) STRICT;

CREATE TABLE push_entry (
    seq INTEGER PRIMARY KEY,
    kind TEXT NOT NULL,
    queued_at INTEGER NOT NULL,
    changes INTEGER NOT NULL
) STRICT;

CREATE TABLE file_content (
    digest BLOB PRIMARY KEY,
    seq INTEGER NOT NULL,
    tracked INTEGER NOT NULL,
    content BLOB NOT NULL
) STRICT;
CREATE INDEX file_content_one_off ON file_content (seq) WHERE NOT tracked;

INSERT INTO zones_revision VALUES (1, 1);
