package database

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// This file lets the administrator's own applications log in from the nodes. MariaDB sees a node's address instead of
// localhost, so each account for localhost has a copy for the cluster's hosts. copyrights.go says what a copy may do.

// copyMark is a database that never exists. A privilege on it tells a copy from an account of the administrator's.
const copyMark = OwnPrefix + "copy"

// plainSyntax makes the quoting of definitions independent of the server's settings.
const plainSyntax = "SET sql_mode = '', sql_quote_show_create = 1"

// AccountCopy is a copy that is missing, or differs from its original.
type AccountCopy struct {
	Original, Name string // as 'user'@'host'

	user, originalHost, host string
}

// CopyPlan says how to bring the copies up to date.
type CopyPlan struct {
	Create  []AccountCopy
	Drop    []string // the copies whose originals are gone, or must no longer be copied
	Skipped []string // the accounts that must not be copied
}

// The reason for CopyPlan.Skipped, and the remedy.
const (
	WhySkipped  = "it is root, has no password, or has a role with rights over the server"
	SkippedHint = "if an application uses such an account, give it its own: GRANT ALL ON DATABASE.* TO USER@localhost IDENTIFIED BY 'PASSWORD'"
)

// findLocalAccounts lists the accounts for localhost before those for 127.0.0.1, each with whether it can be copied. One
// without a password would let anybody in. A role is the same for every host, so its rights cannot be reduced for the
// nodes. Root is listed only if it has a password, since an application may then use it.
const findLocalAccounts = `WITH RECURSIVE administrators AS (
		SELECT user, host FROM mysql.global_priv WHERE user = 'root' OR host = '' AND JSON_VALUE(priv, '$.access') != 0
		UNION SELECT user, host FROM mysql.db WHERE host = '' AND ('mysql' LIKE db OR 'sys' LIKE db)
		UNION SELECT user, host FROM mysql.tables_priv WHERE host = '' AND db IN (` + systemDatabases + `)
		UNION SELECT user, host FROM mysql.procs_priv WHERE host = '' AND db IN (` + systemDatabases + `)
		UNION SELECT m.user, m.host FROM mysql.roles_mapping m JOIN administrators a ON m.role = a.user AND a.host = ''),
	accounts AS (
		SELECT user, host, BINARY COALESCE(JSON_VALUE(priv, '$.authentication_string'), '') NOT IN ('', 'invalid') AS has_password
		FROM mysql.global_priv WHERE host IN ('localhost', '127.0.0.1')
		AND user NOT IN ('', 'mysql', 'mariadb.sys', 'debian-sys-maint') AND user NOT LIKE '` + OwnPrefix + `%')
	SELECT user, host, has_password AND (user, host) NOT IN (SELECT * FROM administrators) FROM accounts
	WHERE user != 'root' OR has_password ORDER BY user, host DESC`

// findCopies lists the user and the host of each copy.
const findCopies = "SELECT user, host FROM mysql.db WHERE db = '" + copyMark + "' ORDER BY 1, 2"

// PlanCopies compares MariaDB's local accounts with their copies for the hosts in s.From. It changes nothing.
func (s *Server) PlanCopies(ctx context.Context) (plan CopyPlan, err error) {
	originals, err := s.Query(ctx, findLocalAccounts)
	if err != nil {
		return plan, err
	}
	marked, err := s.Query(ctx, findCopies)
	if err != nil {
		return plan, err
	}
	copyHosts := map[string][]string{} // by user
	for _, row := range marked {
		columns := Columns(row)
		copyHosts[columns[0]] = append(copyHosts[columns[0]], columns[1])
	}

	copied := map[string]bool{} // by user
	for _, row := range originals {
		columns := Columns(row)
		user, host := columns[0], columns[1]
		if _, seen := copied[user]; seen {
			continue
		}
		copied[user] = columns[2] == "1"
		if !copied[user] {
			plan.Skipped = append(plan.Skipped, AccountName(user, host))
			continue
		}
		outdated, err := s.outdatedCopies(ctx, user, host, copyHosts[user])
		if err != nil {
			return plan, err
		}
		plan.Create = append(plan.Create, outdated...)
	}
	for _, row := range marked {
		if columns := Columns(row); !copied[columns[0]] {
			plan.Drop = append(plan.Drop, AccountName(columns[0], columns[1]))
		}
	}
	return plan, nil
}

// outdatedCopies returns the copies of one account that are missing or differ. copyHosts are those of its present copies.
func (s *Server) outdatedCopies(ctx context.Context, user, host string, copyHosts []string) (copies []AccountCopy, err error) {
	for _, from := range lists.Unique(slices.Concat(s.From, copyHosts)) {
		c := AccountCopy{Original: AccountName(user, host), Name: AccountName(user, from), user: user, originalHost: host, host: from}
		differences, err := s.Query(ctx, c.compareStatements()...)
		if err != nil {
			return nil, err
		}
		isAdministrators := slices.Contains(differences, accountExists) && !slices.Contains(copyHosts, from)
		if !isAdministrators && slices.Contains(differences, rowsDiffer) {
			copies = append(copies, c)
		}
	}
	return copies, nil
}

// Grants returns the statements that give a copy its privileges, without the hash of its password.
func (s *Server) Grants(ctx context.Context, c AccountCopy) (grants []string, err error) {
	rows, err := s.Query(ctx, plainSyntax, "SHOW GRANTS FOR "+c.Name)
	for _, row := range rows {
		grant := Columns(row)[0]
		if strings.HasPrefix(grant, "GRANT ") && !strings.HasPrefix(grant, "GRANT USAGE ") && !strings.Contains(grant, QuoteName(copyMark)) {
			grants = append(grants, grant)
		}
	}
	return grants, err
}

// UpdateCopies carries out a plan from PlanCopies. Open connections stay.
func (s *Server) UpdateCopies(ctx context.Context, plan CopyPlan) error {
	for _, account := range plan.Drop {
		if _, err := s.Query(ctx, "DROP USER IF EXISTS "+account); err != nil {
			return fault.Errorf("drop the account %s: %w", account, err)
		}
	}
	for _, account := range plan.Create {
		if _, err := s.Query(ctx, account.writeStatements()...); err != nil {
			return fault.Errorf("create the account %s: %w", account.Name, err)
		}
	}
	return nil
}

// DropClusterAccounts drops the copies and the replica's account on this server alone, when it leaves its cluster.
func (s *Server) DropClusterAccounts(ctx context.Context) error {
	rows, err := s.Query(ctx, findCopies, "SELECT user, host FROM mysql.global_priv WHERE user = "+QuoteText(ReplicaUser))
	if err != nil {
		return err
	}
	var drops []string
	for _, row := range rows {
		columns := Columns(row)
		drops = append(drops, "DROP USER IF EXISTS "+AccountName(columns[0], columns[1]))
	}
	return s.ExecLocally(ctx, drops...)
}

// AccountCopier keeps the copies up to date while database.localhost is set.
type AccountCopier struct {
	Server    *local.Server
	Log       *slog.Logger
	Switching func() bool

	skipped []string
	done    string // describes the accounts and the hosts of the last complete round
}

// Find does one round, and returns a note about the accounts that have no copy. It starts no program unless an account or
// the cluster's hosts have changed.
func (c *AccountCopier) Find(ctx context.Context, last []condition.Condition) ([]condition.Condition, error) {
	here := c.Server.Latest()
	if !here.Config.Database.Localhost || here.Config.Database.Server == "" {
		c.done = ""
		return nil, nil
	}
	if c.Switching() {
		return last, nil
	}
	if err := c.update(ctx, here); err != nil || c.skipped == nil {
		return nil, err
	}
	return []condition.Condition{{
		Kind: condition.KindDatabases, Item: "accounts", State: "local only", Advice: true, Hint: SkippedHint,
		Detail: "these cannot log in from the nodes: " + human.JoinAtMost(c.skipped, 5),
	}}, nil
}

func (c *AccountCopier) update(ctx context.Context, here *local.Server) error {
	server, err := Open(ctx, here)
	if err != nil {
		return err
	}
	rows, err := server.Poll(ctx, "SELECT @@read_only + 0",
		"CHECKSUM TABLE mysql.global_priv, mysql.db, mysql.tables_priv, mysql.columns_priv, mysql.procs_priv, mysql.roles_mapping")
	if fault.CodeOf(err) == fault.Busy { // The status reports a MariaDB that is down.
		return nil
	}
	if err != nil {
		return err
	}
	present := fmt.Sprint(rows, server.From)
	if present == c.done || !slices.Contains(rows, "0") { // Root could write to a read-only server, which may be replaced.
		return nil
	}
	plan, err := server.PlanCopies(ctx)
	if err != nil {
		return err
	}
	if err := server.UpdateCopies(ctx, plan); err != nil {
		return err
	}
	for _, account := range plan.Create {
		c.Log.Info("copied a database account for the nodes", "from", account.Original, "to", account.Name)
	}
	for _, account := range plan.Drop {
		c.Log.Info("dropped the copy of a database account", "account", account)
	}
	c.done, c.skipped = present, plan.Skipped
	return nil
}
