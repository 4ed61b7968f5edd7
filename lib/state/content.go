package state

// content says where each column of a table comes from when the manager's state is rebuilt
// from a backup and the log.
type content struct {
	table    string
	carried  string // by changes in the log
	derived  string // from the log itself
	local    string // belongs to one server
	measured string // reported or found out again
	why      string // the columns that are not carried may be missing
	repeats  string // column: a row repeats the text of that in the table before with the same value there
}

// contents lists the tables in the order in which a change is applied.
var contents = [...]content{
	{
		table:   "identity",
		carried: "id cluster_id cluster_name node_id log_key start recovery setup_at",
		local:   "role name machine_id address signs manager others",
		why:     "another server has its own name and addresses, and the nodes have reached it at one",
	},
	{table: "settings", carried: "id text"},
	{table: "undo", local: "id kind target at", why: "it was done to this server"},
	{
		table:   "log",
		derived: "seq epoch kind targets digest hash body erased sensitive sig",
		why:     "it carries the rest",
	},
	{table: "piece", derived: "id digest content", why: "from the pushes in the log"},
	{table: "log_piece", derived: "seq position piece", why: "as piece"},
	{table: "final_push", local: "seq", why: "each server erases superseded pushes from its own log"},
	{table: "data_key", derived: "generation key sealed state state_size whole ended size standby", why: "the records of a whole state have it, encrypted"},
	{table: "void", derived: "seq node disposition who reason at record", why: "from void records"},
	{table: "epoch", derived: "epoch since", why: "from epoch records"},
	{
		table:   "held",
		carried: "id targets body at",
		local:   "pid boot child_pid child",
		why:     "its processes ran on this server: elsewhere the outcome is unknown",
	},
	{
		table: "attempt",
		measured: "id node epoch seq attempt boot started ended duration limit_ms outcome code signal error" +
			" out_head out_tail out_size err_head err_tail err_size note",
		why: "nodes report the attempts that a restored manager lacks",
	},
	{table: "journal", local: "id done retry_at retry_seen reported", why: "of a node"},
	{table: "contact", local: "id heard_at silent_at reason error hint epoch head orders", why: "of a node"},
	{table: "profile", local: "id version document status", why: "of this server, made from the rest"},
	{table: "profile_item", local: "id kind name spec", why: "it was applied to this server"},
	{
		table: "node",
		carried: "id name membership address former machine_id facts cert_serial cert_expires cert_key former_serial last_expiry" +
			" rekey shares_key proves serves_mail start joined_at ended_at ended_by paused stop_seq stop_by rejoined resume",
		measured: "last_seen silent_since heard_since connects refused status facts_at fetched awaited went_back tail" +
			" retry retry_seq look trial logs",
		why: "nodes report where they are; requests to them are made again, with numbers by the time of day",
	},
	{
		table:   "token",
		carried: "id name hash address start_from rejoin standby created_at expires_at revoked_at used_at used_by key_hash node answer",
	},
	{table: "term", local: "epoch server", why: "each restore and promotion adds its own to those in the backup"},
	{table: "backlog", local: "id start seen entries begun", why: "what this server has not run"},
	{table: "ran_on_manager", carried: "seq"},
	{table: "pushed", local: "path seq undone_by recovered", why: "unused from schema 53 on"},
	{table: "push", local: "seq paths queued_at changes tracked first overwritten_by undone_by", why: "unused from schema 53 on"},
	{table: "pending_secret", local: "digest seq content", why: "unused from schema 53 on"},
	{table: "push_entry", derived: "seq kind queued_at changes", why: "from the pushes in the log"},
	{table: "secret_path", carried: "path"},
	{table: "file_content", local: "digest seq tracked content", why: "another manager has the files themselves, or gets them from a node"},
	{table: "user_sharing", carried: "id"},
	{table: "shared_user", derived: "key record seq", local: "pending installed problem created", why: "from the orders in the log"},
	{table: "user_progress", local: "id epoch seq review", why: "another server compares its own accounts"},
	{table: "baseline_edit", carried: "path seq fingerprint"},
	{table: "roll", carried: "seq"},
	{table: "turn", carried: "seq node stage since drained pools left"},
	{table: "backup", local: "id name size sha256 at standby", why: "its file is on this server; with each backup, the log would go on after what is in it"},
	{table: "snapshot", local: "id repository at failed_at error began pruned mail_marked", why: "the repository itself knows what is in it"},
	{table: "verification", local: "repository part at result detail", why: "another server verifies the repository again"},
	{table: "mail_lost", local: "id at", why: "the mailboxes are missing on this server"},
	{table: "alert", local: "way memory", why: "another server tells what it sees itself"},
	{table: "withdrawn", carried: "epoch seq hash"},
	{table: "tail", measured: "node seq epoch kind targets digest hash body erased", why: "nodes send it again"},
	{table: "fence", local: "id own epoch node at reason handed_over", why: "it is this server that another has replaced"},
	{table: "takeover", local: "id phase node backup", why: "each restore and promotion writes its own"},
	{table: "standby", carried: "id node recipient"},
	{table: "op", local: "op digest at", why: "what was done on this server"},
	{table: "balancing", carried: "id engine external stopped"},
	{table: "vip", carried: "addr added_at publish"},
	{table: "policy", carried: "vip port policy"},
	{table: "drain", carried: "server service since who"},
	{table: "silence", carried: "server until who reason"},
	{table: "ban", carried: "network since until who reason"},
	{table: "verdict", measured: "target verdict", why: "the checks find it out"},
	{table: "site", carried: "domain user uid spec seq purge"},
	{table: "site_here", carried: "domain server spec", repeats: "domain"}, // as in a backup: iwx-site sync makes what another server lacks
	{table: "site_name", carried: "name domain"},
	{table: "site_uid", carried: "id last"},
	{table: "former_uid", carried: "uid"},
	{table: "former_site", carried: "user domain since seq site certificate zones"},
	{table: "reused_user", carried: "user"},
	{table: "mail_grant", carried: "user domain owner"},
	{table: "former_part", carried: "user domain source sites content"},
	{table: "domain_owner", carried: "name user"},
	{table: "database_pause", carried: "user pause"},
	{table: "intent", carried: "id intent"},
	{table: "reload", local: "kind name requested urgent tried loaded last error held", why: "of this server's programs"},
	{table: "acme_account", carried: "directory key url"},
	{table: "certificate", carried: "digest pem"},
	{
		table:    "acme_certificate",
		carried:  "domain aliases digest pem next failures error history",
		measured: "look",
		why:      "the authority is asked again, a few hours early",
		repeats:  "digest",
	},
	{table: "acme_record", local: "domain name text", why: "the process that answers the authority ran on this server"},
	{table: "transfer_key", carried: "node secret"},
	{table: "adopted_zone", carried: "zone"},
	{table: "zone", carried: "name zone"},
	{table: "zone_upgrade", carried: "id"},
	{table: "cluster_address", carried: "address"},
	{table: "zone_key", carried: "zone key active", measured: "parent", why: "the parent zone is asked again"},
	{table: "dns_provider", carried: "zone provider"},
	{
		table:    "mail_domain",
		carried:  "name dkim send_only lists derived filter move former_filter filter_hosts",
		measured: "mx",
		why:      "the MX records are looked up again",
	},
	{table: "mail_smart_host", carried: "id host"},
	{table: "mail_address", carried: "name address"},
	{table: "mail_revision", carried: "id revision alert_only"},
	{table: "traffic", measured: "domain day requests bytes", why: "the servers send the last days again"},
	{table: "traffic_part", measured: "counter domain day requests bytes at", why: "as traffic"},
	{table: "traffic_server", measured: "node at", why: "as traffic"},
	{table: "former_manager", carried: "name address fence listed"},
	{table: "failover", carried: "id witness secret paused_until test broken"},
	{table: "zones_revision", carried: "id revision"}, // the last, since triggers change it with the others
}
