package recovery

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/site"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// Replay says how to bring a dump forward to a point in time.
type Replay struct {
	Dump     string
	Position sqldump.Position // of Dump
	Until    time.Time
	Logs     []BinaryLog // the result of Route, all on this server
	Dir      string      // an empty directory for the result and temporary files, which only root can enter
	Scratch  string      // where a Sandbox may go
}

// Replayed is the result of Server.Replay.
type Replayed struct {
	Dump         string // the file; its modification time is Replay.Until
	Transactions int
	Warnings     []string
}

// CheckReplayable fails unless the server keeps the binary logs that Replay needs.
func CheckReplayable(ctx context.Context, s *database.Server) error {
	if s.Login != "" {
		return fault.Hint(fault.New(fault.Failed, "--until needs the binary logs on this server, but %s is used through database.login", s), "restore a dump with --at, or use that server's own tools")
	}
	vars, err := s.Settings(ctx)
	if err != nil {
		return err
	}
	if vars["log_bin"] != "ON" || vars["binlog_format"] != "ROW" {
		return s.OptionsError([]string{"log_bin = binlog", "binlog_format = ROW"})
	}
	return nil
}

// Run writes a dump of a site's database as it was just before a time. It changes nothing on this server.
//
// Replaying changed rows takes a privilege that reaches all databases, so it happens in a Sandbox that has only this one.
func Run(ctx context.Context, s *database.Server, of *site.Database, r Replay) (*Replayed, error) {
	ctx, cancel := fault.WithTimeout(ctx, database.DumpLimit, s.String())
	defer cancel()
	d, err := sqldump.OpenSource(r.Dump, of.Name, nil)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	selected, err := os.Create(filepath.Join(r.Dir, "binlog"))
	if err != nil {
		return nil, err
	}
	defer selected.Close()
	out := bufio.NewWriter(selected)
	h := &history{database: of.Name, from: r.Position, until: r.Until, loose: d.Loose, out: out, sequence: map[uint32]uint64{}}
	if err := cmp.Or(h.read(ctx, r.Logs), out.Flush()); err != nil {
		return nil, err
	}
	if h.breaks == nil {
		return nil, h.gapError("%s is empty", r.Position.Log)
	}
	if disk, err := host.FilesystemOf(r.Scratch); err == nil && disk.Free < 2*uint64(d.Size) {
		return nil, fault.Hint(fault.New(fault.Failed, "not enough space for a temporary copy of database %s: it needs about %s in %s", of.Name, human.Size(2*d.Size), r.Scratch),
			"free up some space: df %s", r.Scratch)
	}
	c, err := s.Read(ctx, of.Name)
	if err != nil {
		return nil, err
	}
	b, err := database.StartSandbox(ctx, r.Scratch)
	if err != nil {
		return nil, err
	}
	defer b.Close()
	if err := imitate(ctx, b, s); err != nil {
		return nil, err
	}
	result := &Replayed{Dump: filepath.Join(r.Dir, sqldump.DumpName), Transactions: h.count}
	result.Warnings = d.ChooseDefiners(of, c, nil, of.Name, s.From[0])
	warnings, err := replayIn(ctx, b, of, d, append(definers(of, c), d.Definers()...), h, selected, result.Dump)
	if err != nil {
		if e := (*database.SQLError)(nil); errors.As(err, &e) { // The hints are about the cluster's server.
			err = fault.Hint(fault.Errorf("a temporary server cannot load or dump it: %s", e.Text), "restore a dump alone, with --at instead of --until")
		}
		return nil, err
	}
	result.Warnings = append(result.Warnings, warnings...)
	return result, os.Chtimes(result.Dump, r.Until, r.Until)
}

// definers returns the accounts that may have created views and stored programs in a site's database.
func definers(of *site.Database, c *database.Content) (accounts []string) {
	for user, hosts := range c.Accounts {
		if user == of.Name || of.Site.DatabaseUser(user) != nil || strings.HasPrefix(user, database.LoaderPrefix(of.Name)) {
			accounts = append(accounts, lists.Map(hosts, func(host string) string { return database.AccountName(user, host) })...)
		}
	}
	return accounts
}

// imitate gives the sandbox what logged statements depend on, although the logs do not record it.
func imitate(ctx context.Context, b *database.Sandbox, s *database.Server) error {
	settings, err := s.Query(ctx, `SELECT CONCAT('SET GLOBAL innodb_strict_mode = 0, default_storage_engine = ', QUOTE(@@default_storage_engine),
		', innodb_default_row_format = ', QUOTE(@@innodb_default_row_format))`)
	var zones strings.Builder
	if err == nil {
		err = sqldump.RunDumper(ctx, s, &zones, database.StallLimit, "mysql", "--skip-routines", "--skip-events", "--no-create-info", "mysql",
			"time_zone", "time_zone_name", "time_zone_transition", "time_zone_transition_type")
	}
	if err != nil {
		return err
	}
	return b.Server.Exec(ctx, append(settings, "USE mysql", zones.String()+"DO 1")...)
}

// replayIn loads a dump, applies the logs that h has written to it, and dumps the result to a file.
func replayIn(ctx context.Context, b *database.Sandbox, of *site.Database, d *sqldump.Source, definers []string, h *history, logs *os.File, to string) (warnings []string, err error) {
	s, name := b.Server, of.Name
	loader, create := s.NewLoader(name, name, database.Nobody)
	loader.Siblings, s.Patience = d.References, database.StallLimit
	for _, account := range definers {
		create = append(create, "CREATE USER IF NOT EXISTS "+account+" ACCOUNT LOCK", "GRANT ALL ON "+s.GrantPattern(name)+" TO "+account)
	}
	if err := s.Exec(ctx, slices.Concat(sqldump.RecreateStatements(name, d.Collation), create)...); err != nil {
		return nil, err
	}
	if err := sqldump.LoadTables(ctx, loader, d); err != nil {
		return nil, err
	}
	absent, failed, err := sqldump.LoadProgramsInSandbox(ctx, loader, d)
	if err == nil {
		err = s.Exec(ctx, loader.ForAccounts("GRANT BINLOG REPLAY, SET USER ON *.* TO %s")...)
	}
	var rounded map[string]*roundedTable
	if err == nil && !d.Exact {
		rounded, err = findRoundedTables(ctx, s, name)
	}
	if err == nil {
		err = h.roundFloats(logs, rounded)
	}
	for i, end := range append(h.breaks[1:], h.size) {
		if size := end - h.breaks[i]; err == nil && size > int64(magicSize+len(h.format)) {
			err = applyLog(ctx, b, *loader, io.NewSectionReader(logs, h.breaks[i], size))
		}
	}
	if err != nil {
		return nil, err
	}
	c, err := s.Read(ctx, name)
	if err != nil {
		return nil, err
	}
	if !c.Exists(name) {
		return nil, fault.Hint(fault.New(fault.Failed, "database %s had already been dropped at that time", name), "choose an earlier time")
	}
	broken, err := sqldump.DumpFromSandbox(ctx, s, of, to, c, absent)
	for _, e := range failed {
		warnings = append(warnings, "a view, trigger, routine or event was not restored: "+e.Text)
	}
	if broken != nil {
		warnings = append(warnings, "these views were broken at that time, and are left out: "+human.JoinAtMost(broken, 10))
	}
	return warnings, err
}

// applyLog applies a binary log in a new session. That begins in its database if it exists, since ALTER DATABASE need not
// name it.
func applyLog(ctx context.Context, b *database.Sandbox, loader database.Session, log io.Reader) error {
	name := loader.Database
	c, err := b.Server.Read(ctx, name)
	if err != nil {
		return err
	}
	if !c.Exists(name) {
		loader.Database = ""
	}
	var times timeline
	lines := &command.Lines{Each: times.readLine, Longest: 120}
	return times.explain(loader.Run(ctx, func(to io.Writer) error { return decodeLog(ctx, b, log, name, io.MultiWriter(lines, to)) }))
}

// decodeLog writes the SQL that applies a binary log to one database.
func decodeLog(ctx context.Context, b *database.Sandbox, log io.Reader, name string, to io.Writer) error {
	var messages bytes.Buffer
	cmd := b.Confine(command.New(ctx, "mariadb-binlog", "--no-defaults", "--database="+name, "--skip-annotate-row-events", "--force-if-open", "-"))
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = log, to, &messages, database.Unprivileged(database.Nobody)
	cmd.Env = append(cmd.Env, "TZ=UTC")
	err := command.Execute(cmd)
	return fault.Wrap(err, "mariadb-binlog: %s", fault.Shorten(strings.TrimSpace(messages.String()), 300))
}

// A timeline reads the output of decodeLog, to tell the time of the transaction in which a client has failed.
type timeline struct {
	line   int   // the number of complete lines
	starts []int // the first line of each second
	times  []string
}

var (
	gtidComment = input.Pattern(`^#(\d{6} [ \d]\d:\d\d:\d\d) server id .*\tGTID `)
	atLine      = input.Pattern(` at line (\d+)`)
)

// readLine counts a line, and notes it if it begins the first transaction of a second.
func (t *timeline) readLine(line string) {
	m := gtidComment().FindStringSubmatch(line)
	if m != nil && (t.times == nil || t.times[len(t.times)-1] != m[1]) {
		t.starts, t.times = append(t.starts, t.line), append(t.times, m[1])
	}
	t.line++
}

// explain adds the time and the cause to the error of a statement.
func (t *timeline) explain(err error) error {
	e, is := errors.AsType[*database.SQLError](err)
	if !is || !atLine().MatchString(e.Text) || t.times == nil {
		return err
	}
	line, _ := strconv.Atoi(atLine().FindStringSubmatch(e.Text)[1])
	next, _ := slices.BinarySearch(t.starts, line)
	at, _ := time.Parse("060102 15:04:05", t.times[max(0, next-1)])
	cause := atLine().ReplaceAllString(e.Text, "")
	if e.Denied() {
		cause = "it needs another database, or the administrator's privileges: " + cause
	} else if e.Number == "1032" {
		cause = "its row differs from the dump, because of an unlogged write or a rounded FLOAT value: " + cause
	}
	return cannotReplay(at, cause)
}
