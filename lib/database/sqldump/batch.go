package sqldump

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"iwx/lib/database"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Starting mariadb-dump takes longer than dumping a small database, so small ones share a run.
const (
	batchLength   = 50               // databases
	smallDump     = 4 << 20          // bytes
	batchSize     = 32 << 20         // bytes of the previous dumps; the output is held in memory, up to twice as much
	batchPatience = 30 * time.Second // then the databases are dumped one by one
)

// Outcome is the result of dumping one site's database, as Server.Dump returns it.
type Outcome struct {
	Database    *site.Database
	BrokenViews []string
	Err         error
}

// DumpAll dumps the databases of sites, and creates their accounts for networks that have joined the cluster. A
// database that fails or is locked does not keep the others from being dumped. It returns an outcome for each site
// that has something to report. The error is about the server as a whole.
func DumpAll(ctx context.Context, s *database.Server, databases []*site.Database) (outcomes []Outcome, err error) {
	c, err := s.Read(ctx, database.Names(databases)...)
	if err != nil {
		return nil, err
	}
	positions, err := beginPositions(ctx, s)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, savePositions(s, positions)) }()
	var batch, single []*site.Database
	var size int64
	flush := func() {
		single = append(single, dumpBatch(ctx, s, batch, c, positions)...)
		batch, size = nil, 0
	}
	for _, of := range databases {
		switch err := s.LetInIfMissing(ctx, of, c); {
		case c.Incomplete(of.Name):
			err = fault.Errorf("database %s is only partially restored: repeat the restore, or load the last dump: iwx-backup restore %s", of.Name, database.Selector(of))
			outcomes = append(outcomes, Outcome{Database: of, Err: err})
			continue
		case !c.Exists(of.Name):
			err = fault.Errorf("database %s is missing: %s", of.Name, database.RepairCommand(of))
			fallthrough
		case err != nil:
			outcomes = append(outcomes, Outcome{Database: of, Err: err})
		}
		if err := dumpIfEmpty(ctx, s, of, c); err != nil {
			outcomes = append(outcomes, Outcome{Database: of, Err: err})
		}
		if !c.Has(of.Name) {
			continue
		}
		previous, ok := batchable(dumpPath(s, of))
		if !ok || c.Marked[of.Name] {
			single = append(single, of)
			continue
		}
		if batch, size = append(batch, of), size+previous; len(batch) == batchLength || size > batchSize {
			flush()
		}
	}
	flush()
	for _, of := range single {
		views, err := dumpRecording(ctx, s, of, c, positions)
		if err != nil && !unreadable(err) {
			if _, err := s.Query(ctx, "DO 1"); err != nil { // do not wait for a dead server once for every site
				return outcomes, err
			}
		}
		if views != nil || err != nil {
			outcomes = append(outcomes, Outcome{of, views, err})
		}
	}
	if s.Login == "" { // it runs on the manager, set up as iwx-database(7) says
		err = errors.Join(s.AllowPurge(ctx), s.CountCPU(ctx))
	}
	return outcomes, err
}

// batchable reports whether a database is likely to fit into a batch, judging by its previous dump, and returns the
// size of that. Views rule it out, since mariadb-dump writes them after all databases, and so does a record of programs.
func batchable(previous string) (size int64, ok bool) {
	info, err := os.Stat(previous)
	if err != nil || info.Size() > smallDump {
		return 0, errors.Is(err, fs.ErrNotExist)
	}
	text, err := os.ReadFile(previous)
	for _, start := range []string{"/*!50001 ", notePrefix, recordPrefix} {
		if bytes.Contains(text, []byte("\n"+start)) {
			return info.Size(), false
		}
	}
	return info.Size(), err == nil
}

// dumpBatch dumps databases in one run, and returns those that have to be dumped one by one instead.
func dumpBatch(ctx context.Context, s *database.Server, databases []*site.Database, c *database.Content, positions *recorder) (rest []*site.Database) {
	if len(databases) < 2 {
		return databases
	}
	ctx, cancel := context.WithTimeout(ctx, database.ExecLimit)
	defer cancel()
	tables, err := describeTables(ctx, s, database.Names(databases)...)
	if err != nil {
		return databases
	}
	needsOwnRows := func(of *site.Database) bool { return slices.ContainsFunc(tables[of.Name], (*table).needsOwnRows) }
	rest = lists.Filter(databases, needsOwnRows)
	databases = slices.DeleteFunc(slices.Clone(databases), needsOwnRows)
	if len(databases) < 2 {
		return append(rest, databases...)
	}
	names := database.Names(databases)
	var out limitedBuffer
	args := append([]string{"--no-create-db", "--databases"}, names...)
	position, err := dumpWithPosition(ctx, s, positions, &out, min(s.Patience, batchPatience), "", args...)
	if err != nil {
		return append(rest, databases...)
	}
	dumps := splitBatch(out.data, names)
	if dumps == nil {
		return append(rest, databases...)
	}
	for i, of := range databases {
		if !s.Mysql && mayHaveOtherDefiners(dumps[i], of.Name) {
			rest = append(rest, of)
			continue
		}
		u := openUpdate(dumpPath(s, of))
		err := keepingReserve(ctx, s, dumpPath(s, of), func(context.Context) error {
			_, err := s.Unpaused(u, of.Name).Write(append([]byte(preamble(c.Collations[of.Name], omissions{})), dumps[i]...))
			return err
		})
		if err != nil || u.commit() != nil {
			rest = append(rest, of) // which reports the error
		} else {
			notePosition(s, positions, of, position)
		}
		u.close()
	}
	return rest
}

// splitBatch turns the output of mariadb-dump --databases into the dumps that separate runs would have written. It
// returns nil if it is not sure where they begin: a customer can write a header into a stored program, and that text
// must not end up in another site's dump. Every real header is there, so a forged one makes one too many.
func splitBatch(output []byte, names []string) (dumps [][]byte) {
	const header = "\n--\n-- Current Database: "
	end := bytes.LastIndex(output, []byte("/*!40103 SET TIME_ZONE=@OLD_TIME_ZONE */;"))
	if end < 0 || bytes.Count(output[:end], []byte(header[4:])) != len(names) {
		return nil
	}
	parts := bytes.Split(output[:end], []byte(header))
	if len(parts) != len(names)+1 {
		return nil
	}
	for i, name := range names {
		body, ok := bytes.CutPrefix(parts[i+1], []byte(database.QuoteName(name)+"\n--\n\nUSE "+database.QuoteName(name)+";\n"))
		if !ok {
			return nil
		}
		head := bytes.Replace(parts[0], []byte("Database: "+names[0]+"\n"), []byte("Database: "+name+"\n"), 1)
		dumps = append(dumps, slices.Concat(head, body, output[end:]))
	}
	return dumps
}

// limitedBuffer holds the output of a batch.
type limitedBuffer struct{ data []byte }

// Write implements io.Writer.
func (b *limitedBuffer) Write(data []byte) (int, error) {
	if len(b.data)+len(data) > 2*batchSize {
		return 0, errors.New("the batch is too large")
	}
	b.data = append(b.data, data...)
	return len(data), nil
}
