package harness

import (
	"bufio"
	"database/sql"
	"encoding/json"
	"errors"
	"log"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

// fillText has commands of the released versions that fill the state of a manager with the nodes web1
// and web2. It leaves web1 halted, and web2 paused. $1 is the name that BIND knows the nodes by.
const fillText = `set -ex
iwx-queue add --baseline --wait -- true
iwx-queue add --sensitive --wait -- sh -c 'echo out; echo err >&2'
printf '$ORIGIN one.example.\n$TTL 1h\n@ SOA ns a 1 2 3 4 5\n@ MX 10 mail\nmail A 192.0.2.2\n' >one.zone
iwx-site dns import -y one.zone
printf '$TTL 300\n@ SOA ns1 a 1 3600 600 86400 300\n@ NS ns1\nns1 A 192.0.2.53\n' >$M/var/cache/bind/hand.zone
echo "zone \"hand.example\" { type primary; file \"$M/var/cache/bind/hand.zone\"; allow-transfer { $1; }; also-notify { \"iwx-nodes\"; }; notify-delay 0; };" >>$M/etc/bind/named.conf.local
rndc -c $M/etc/bind/rndc.conf reconfig
iwx-site dns adopt hand.example
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN=example.org -addext subjectAltName=DNS:example.org,DNS:www.example.org -keyout a.key -out a.pem
iwx-site add example.org --alias www.example.org --tls-cert a.pem --tls-key a.key --wait
iwx-site add second.example --wait
iwx-site add gone.example --wait
iwx-site suspend second.example --wait
iwx-site delete gone.example --yes
iwx-queue wait
iwx-lb engine haproxy
iwx-lb vip add ${BLOCK}80
iwx-lb vip add ${BLOCK}81
iwx-lb add http --vip ${BLOCK}80
iwx-lb add 8080 --vip ${BLOCK}81 --only web1 --scheduler rr
iwx-lb drain web2
iwx-node add web8
iwx-node add web9
iwx-node token revoke web8
iwx-queue pause web2
iwx-queue cancel --yes $(iwx-queue add -n web2 -- false)
iwx-queue add -n web2 -- echo later
iwx-queue add -n web1 --rolling 1 -- sh -c 'exit 3'
iwx-queue run -- sh -c 'kill -KILL $PPID' || true
iwx-cluster-setup backup
`

// fill runs fillText with the tools that the script uses.
func fill(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: fill NODES")
	}
	ts.Check(ts.Exec("sh", "-c", fillText, "fill", args[0]))
}

// row is a row of a table, by column.
type row map[string]any

// rows returns all rows of the state below a root, by table.
func rows(root string) (map[string][]row, error) {
	db, err := testenv.OpenState(host.At(root).State)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	list, err := queryRows(db, `SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'sqlite_%'`)
	tables := map[string][]row{}
	for _, r := range list {
		name := r["name"].(string)
		found, failed := queryRows(db, `SELECT * FROM "`+name+`"`)
		tables[name], err = found, errors.Join(err, failed)
	}
	return tables, err
}

func queryRows(db *sql.DB, query string) (list []row, err error) {
	found, err := db.Query(query)
	if err != nil {
		return nil, err
	}
	defer found.Close()
	columns, err := found.Columns()
	if err != nil {
		return nil, err
	}
	for found.Next() {
		values, into := make([]any, len(columns)), make([]any, len(columns))
		for i := range values {
			into[i] = &values[i]
		}
		if err := found.Scan(into...); err != nil {
			return nil, err
		}
		r := row{}
		for i, column := range columns {
			r[column] = values[i]
		}
		list = append(list, r)
	}
	return list, found.Err()
}

// saveRows writes the state below a root to a file, and prints the names of the empty tables.
func saveRows(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: rows ROOT FILE")
	}
	tables, err := rows(ts.MkAbs(args[0]))
	ts.Check(err)
	text, err := json.Marshal(tables)
	ts.Check(errors.Join(err, os.WriteFile(ts.MkAbs(args[1]), text, 0o600)))
	for _, name := range slices.Sorted(maps.Keys(tables)) {
		if len(tables[name]) == 0 {
			ts.Stdout().Write([]byte(name + "\n"))
		}
	}
}

// downgrade undoes the migrations after schema 29 in the state below the root in its argument.
func downgrade() {
	db, err := testenv.OpenState(host.At(os.Args[1]).State)
	if err == nil {
		_, err = db.Exec(`DROP TABLE silence; DROP TABLE ban; DROP INDEX site_login_limit; DROP TABLE zone_key; DROP TABLE dns_provider;
			DROP TABLE domain_owner; DROP TABLE former_part; DROP INDEX site_account_suspended; DROP TRIGGER site_suspended_mail;
			DROP TABLE database_pause; DROP INDEX site_query_timeout; ALTER TABLE acme_certificate DROP COLUMN history;
			DROP INDEX mail_domain_notable;
			DROP TRIGGER mail_domain_added; DROP TRIGGER mail_domain_changed; DROP TRIGGER mail_domain_deleted;
			ALTER TABLE mail_domain DROP COLUMN derived; ALTER TABLE failover DROP COLUMN broken;
			ALTER TABLE mail_domain DROP COLUMN lists; DROP TABLE mail_smart_host;
			ALTER TABLE mail_domain DROP COLUMN filter; ALTER TABLE mail_domain DROP COLUMN move;
			ALTER TABLE mail_domain DROP COLUMN former_filter; ALTER TABLE mail_domain DROP COLUMN filter_hosts;
			ALTER TABLE mail_domain DROP COLUMN mx;
			DROP TRIGGER log_deleted; DROP TABLE log_piece; DROP TABLE piece; DROP TABLE final_push;
			DROP TABLE mail_grant; DROP TABLE reused_user; DROP TRIGGER site_stopped_mail;
			DROP TABLE zone_upgrade; DROP TABLE cluster_address; ALTER TABLE vip DROP COLUMN publish;
			DROP TABLE pushed; DROP TABLE baseline_edit; DROP TABLE push; DROP TABLE secret_path; DROP TABLE pending_secret;
			DROP TRIGGER push_deleted; DROP TABLE push_entry; DROP TABLE file_content;
			DROP TABLE user_sharing; DROP TABLE shared_user; DROP TABLE user_progress; DROP INDEX log_users;
			DROP TABLE term; DROP TABLE backlog; DROP TABLE ran_on_manager; DELETE FROM node WHERE membership = 'manager';
			ALTER TABLE node DROP COLUMN rejoined; ALTER TABLE node DROP COLUMN resume; PRAGMA user_version = 29`)
		err = errors.Join(err, db.Close())
	}
	if err != nil {
		log.Fatal(err)
	}
}

// kept fails unless the state below a root has all rows that the command rows has written to a file,
// with the same values in the columns that are there now. A file names exceptions, each on a line:
// TABLE, or TABLE.COLUMN.
func kept(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 || len(args) > 3 {
		ts.Fatalf("usage: kept ROOT FILE [EXCEPTIONS]")
	}
	except := map[string]bool{}
	if len(args) == 3 {
		for line := range strings.Lines(ts.ReadFile(args[2])) {
			name, _, _ := strings.Cut(strings.TrimSpace(line), " ")
			except[name] = true
		}
	}
	var before map[string][]row
	d := json.NewDecoder(bufio.NewReader(strings.NewReader(ts.ReadFile(args[1]))))
	ts.Check(d.Decode(&before))
	tables, err := rows(ts.MkAbs(args[0]))
	ts.Check(err)
	text, err := json.Marshal(tables) // as those of the file are
	ts.Check(err)
	var now map[string][]row
	ts.Check(json.Unmarshal(text, &now))
	wrong, count := 0, 0
	for _, table := range slices.Sorted(maps.Keys(before)) {
		if except[table] {
			continue
		}
		for _, r := range before[table] {
			count++
			if !slices.ContainsFunc(now[table], func(is row) bool { return r.in(is, table, except) }) {
				wrong++
				text, _ := json.Marshal(r)
				ts.Logf("%s lacks %.600s", table, text)
			}
		}
		if len(now[table]) < len(before[table]) {
			wrong++
			ts.Logf("%s had %d rows, and has %d", table, len(before[table]), len(now[table]))
		}
	}
	if wrong > 0 || count == 0 {
		ts.Fatalf("%d of %d rows were not kept", wrong, count)
	}
}

// in reports whether another row has the same values in the columns of both.
func (r row) in(is row, table string, except map[string]bool) bool {
	for column, value := range r {
		if other, exists := is[column]; exists && !except[table+"."+column] && other != value {
			return false
		}
	}
	return true
}
