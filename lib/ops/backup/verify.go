package backup

import (
	"context"
	"errors"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"unicode/utf8"

	"iwx/lib/database"
	"iwx/lib/database/recovery"
	"iwx/lib/database/sqldump"
	"iwx/lib/local"
	"iwx/lib/snapshot"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// Verify proves that the snapshots can be restored, and records the result for the status. It reads the repository and
// repairs damage, restores a sample of files, checks the SQLite databases, and loads the dumps into a throwaway server.
//
// The data and the databases are divided into snapshot.Parts parts. With daily, it takes only the part that has waited
// longest, and those that had a problem. The error has the code Unhealthy if something cannot be restored.
func Verify(ctx context.Context, server *local.Server, daily bool) error {
	location := server.Config.Backup.Repository
	last, err := server.Store.LastSnapshot(ctx, location)
	if err != nil {
		return err
	}
	if daily && (location == "" || last.At.IsZero()) {
		server.Notef("nothing to verify: there are no snapshots")
		return nil
	}
	earlier, err := server.Store.Verifications(ctx, location)
	if err != nil {
		return err
	}
	v := &verifier{Recovery: New(ctx, server, Options{}), results: map[int]*state.Verification{}, sqlite: map[string]snapshot.Copy{}}
	v.asStored = true
	v.choose(earlier, daily)
	err = v.run()
	if ctx.Err() != nil || location == "" {
		return err
	}
	if err != nil { // the parts stay due
		v.results = map[int]*state.Verification{whole: {At: server.Now(), Result: state.VerifiedFailed, Detail: fault.Message(err)}}
	}
	var list []state.Verification
	for _, result := range v.results {
		list = append(list, *result)
	}
	if err := errors.Join(err, server.Store.SetVerifications(ctx, location, list)); err != nil {
		return err
	}
	if len(v.problems) > 0 {
		return fault.WithCode(v.problems.Join(), fault.Unhealthy)
	}
	server.Notef("verified %s: read %d%% of the data, restored %s and loaded %s", v.repository.Location, 100*len(v.parts)/snapshot.Parts,
		human.Count(v.files, "sample file", "sample files"), human.Count(v.dumps, "database dump", "database dumps"))
	if v.checked > 0 {
		server.Notef("checked %s", human.Count(v.checked, "SQLite database", "SQLite databases"))
	}
	return nil
}

// whole is the part for results that concern the repository as a whole. Every run replaces it.
const whole = 0

type verifier struct {
	*Recovery
	parts        []int
	results      map[int]*state.Verification // for whole and each of parts
	problems     fault.List
	files, dumps int // that were restored and loaded

	sqlite  map[string]snapshot.Copy // the copy of each SQLite database in the parts, or else its record
	checked int                      // of those
}

// choose chooses the parts to verify.
func (v *verifier) choose(earlier []state.Verification, daily bool) {
	known, now := lists.ByKey(earlier, func(e state.Verification) int { return e.Part }), v.Now()
	oldest := 1
	for part := 1; part <= snapshot.Parts; part++ {
		if !known[oldest].At.IsZero() && (known[part].At.IsZero() || wait.NewestFirst(known[part].At, known[oldest].At, now) > 0) {
			oldest = part
		}
	}
	for part := range snapshot.Parts + 1 {
		if part == whole || !daily || part == oldest || known[part].Result == state.VerifiedDamaged {
			v.results[part] = &state.Verification{Part: part, At: now, Result: state.VerifiedOK}
			if part != whole {
				v.parts = append(v.parts, part)
			}
		}
	}
}

// note records a result for a part. A worse one stays.
func (v *verifier) note(part int, result, detail string) {
	r := v.results[part]
	if r.Result != state.VerifiedDamaged && result != state.VerifiedOK {
		r.Result = result
	}
	r.Detail = fault.Shorten(strings.Trim(r.Detail+"; "+detail, "; "), 1000)
}

// problem records that something in a part cannot be restored.
func (v *verifier) problem(part int, err error) {
	v.problems.Add(err)
	v.note(part, state.VerifiedDamaged, fault.Message(err))
}

func (v *verifier) run() error {
	if err := v.open(); err != nil {
		return err
	}
	if err := v.repository.AddRecoveryKey(v.ctx); err != nil {
		return err
	}
	if err := v.readData(); err != nil {
		return err
	}
	if err := atomicfile.MkdirAll(v.onDisk(snapshot.Work), 0o700); err != nil {
		return err
	}
	due, err := v.dueDatabases()
	if err != nil {
		return err
	}
	sample, dumps, err := v.pick(due)
	if err != nil && len(v.problems) == 0 { // else damage that is reported already
		return err
	}
	if err := v.restoreSample(sample); err != nil {
		return err
	}
	if err := v.checkSQLite(); err != nil {
		return err
	}
	return v.loadDumps(dumps, due)
}

// dueDatabase is a database whose dump is to be loaded.
type dueDatabase struct {
	name  string
	owner string // for messages
}

// dueDatabases returns the databases in the chosen parts, by the path of their dumps.
func (v *verifier) dueDatabases() (map[string]dueDatabase, error) {
	ofSites, err := database.Sites(v.ctx, v.Store)
	if err != nil {
		return nil, err
	}
	unmanaged, err := v.knownDatabases()
	if err != nil && len(v.problems) == 0 { // Otherwise it is damage that has been reported.
		return nil, err
	}
	due := map[string]dueDatabase{}
	for _, of := range ofSites {
		due[sqldump.DumpOf(of)] = dueDatabase{of.Name, "site " + of.Site.Domain}
	}
	for _, d := range unmanaged.List {
		due[snapshot.DumpOf(d.Name)] = dueDatabase{d.Name, "the manager's MariaDB"}
	}
	maps.DeleteFunc(due, func(_ string, d dueDatabase) bool { return v.results[partOf(d.name)] == nil })
	return due, nil
}

func partOf(name string) int {
	return int(crc32.ChecksumIEEE([]byte(name))%snapshot.Parts) + 1
}

// readData checks the repository, and repairs it if it is damaged.
func (v *verifier) readData() (err error) {
	check := func() (*snapshot.Damage, error) {
		defer v.AnnounceIfSlow("read the data in " + v.repository.Location)()
		return v.repository.Check(v.ctx, v.parts)
	}
	damage, err := check()
	if damage == nil {
		return err
	}
	v.Warnf("the repository is damaged: %s", damage.First)
	done := v.AnnounceIfSlow("repair " + v.repository.Location)
	lost, failure := v.repository.Repair(v.ctx, damage, append(snapshot.Source(v.Server), v.binaryLogs()...), v.Now())
	done()
	if failure == nil {
		if damage, err = check(); err != nil {
			return err
		}
		if v.snapshots, err = v.repository.Snapshots(v.ctx, v.Now()); err != nil { // a repair replaces snapshots
			return err
		}
		failure = fault.Hint(errors.New("the lost data cannot be recovered from the live files"),
			"restic 0.17 or later can remove those files from the old snapshots: install it, then run iwx-backup verify; until then, restores skip them")
	}
	if damage != nil {
		v.problem(whole, fault.Hint(fault.Errorf("the repository is damaged (%s) and could not be repaired: %w", damage.First, failure), "%s", fault.HintOf(failure)))
		for _, part := range v.parts {
			if damage.In(part) {
				v.note(part, state.VerifiedDamaged, "")
			}
		}
		return v.ctx.Err()
	}
	text := "the repository was damaged and has been repaired"
	if len(lost) > 0 {
		text += "; older snapshots have lost " + human.JoinAtMost(lost, 10)
	}
	v.Warnf("%s", text)
	v.note(whole, state.VerifiedRepaired, text)
	return nil
}

// binaryLogs returns the paths of the binary logs on this server, from which a repair can heal their stored copies.
func (v *verifier) binaryLogs() (paths []string) {
	here, _ := recovery.OpenLogs(v.ctx, v.Server) // Without MariaDB, the repair still heals the other files.
	if here == nil {
		return nil
	}
	logs, _ := here.Written(v.ctx)
	for _, log := range logs {
		if path, err := filepath.Rel(v.onDisk(), log.Path()); err == nil && !log.Open {
			paths = append(paths, path)
		}
	}
	return paths
}

// Limits of the sample of files.
const (
	sampleFiles = 100
	sampleSize  = 16 << 20 // bytes of each
)

// pick returns a random sample of the files in the newest snapshot, with the state backup, and those of the dumps
// that it has.
func (v *verifier) pick(due map[string]dueDatabase) (sample, dumps []snapshot.Copy, err error) {
	if len(v.snapshots) == 0 {
		return nil, nil, v.notFound("any files")
	}
	defer v.AnnounceIfSlow("list the files in the newest snapshot")()
	newest, seen := v.snapshots[0], 0
	var always []snapshot.Copy
	err = v.repository.Walk(v.ctx, newest, nil, func(f snapshot.File) {
		c := snapshot.Copy{Snapshot: newest, Path: f.Path, Files: 1, Size: f.Size}
		switch {
		case f.Type != "file":
		case due[f.Path].name != "":
			dumps = append(dumps, c)
		case strings.HasPrefix(f.Path, snapshot.SQLiteCopies+"/"):
			v.addSQLite(c)
		case f.Path == snapshot.StateBackup:
			always = append(always, c)
		case f.Size > sampleSize || len(f.Path) > 1000 || strings.ContainsRune(f.Path, utf8.RuneError): // restic cannot print such a name
		case len(sample) < sampleFiles:
			sample, seen = append(sample, c), seen+1
		default:
			if seen++; rand.N(seen) < sampleFiles { // reservoir sampling
				sample[rand.N(sampleFiles)] = c
			}
		}
	})
	return append(sample, always...), dumps, err
}

// restoreSample restores files to a stage. restic checks their content against its hashes.
func (v *verifier) restoreSample(sample []snapshot.Copy) error {
	return v.try(sample, func(_ snapshot.Copy, file string) error {
		v.files++
		_, err := os.Lstat(file)
		return err
	})
}

// try restores copies to a stage, and calls use for each that is intact. It records damage as a problem.
func (v *verifier) try(copies []snapshot.Copy, use func(c snapshot.Copy, file string) error) error {
	if len(copies) == 0 {
		return nil
	}
	err := v.restore(v.onDisk(snapshot.Work), func(stage staged) error {
		for _, c := range copies {
			if _, err := os.Lstat(stage.path(c.Path)); err != nil && stage.damaged != nil {
				continue
			}
			if err := use(c, stage.path(c.Path)); err != nil {
				return err
			}
		}
		return nil
	}, copies...)
	if errors.Is(err, errDamaged) {
		v.problem(whole, fault.Hint(err, "take a new snapshot after the repair: iwx-backup create"))
		return nil
	}
	return err
}

// dumpBytes limits the size of the dumps that are restored at once, unless one alone is larger.
const dumpBytes = 1 << 30

// batchSize returns how many of the first dumps are restored at once.
func batchSize(dumps []snapshot.Copy) int {
	n, size := 1, dumps[0].Size
	for ; n < min(len(dumps), sampleFiles) && size+dumps[n].Size <= dumpBytes; n++ {
		size += dumps[n].Size
	}
	return n
}

// loadDumps loads dumps from the snapshot into a throwaway database server.
func (v *verifier) loadDumps(dumps []snapshot.Copy, due map[string]dueDatabase) error {
	if len(dumps) == 0 {
		return nil
	}
	defer v.AnnounceIfSlow("load " + human.Count(len(dumps), "database dump", "database dumps"))()
	sandbox, err := database.StartSandbox(v.ctx, "/var/tmp")
	if errors.Is(err, database.ErrNoSandbox) { // the databases are on another server
		text := "database dumps were not verified: " + fault.Message(err) + ": " + fault.HintOf(err)
		v.Warnf("%s", text)
		v.note(whole, state.VerifiedOK, text)
		return nil
	}
	if err != nil {
		return err
	}
	defer sandbox.Close()
	untested := sync.OnceFunc(func() {
		v.Warnf("%s", sqldump.ErrMySQLDump)
		v.note(whole, state.VerifiedOK, sqldump.ErrMySQLDump.Error())
	})
	for total := len(dumps); len(dumps) > 0; {
		n := batchSize(dumps)
		err := v.try(dumps[:n], func(c snapshot.Copy, file string) error {
			of := due[c.Path]
			wait.Report(v.ctx, "%d of %d, %s", v.dumps+1, total, of.name)
			err := sqldump.Verify(v.ctx, sandbox, of.name, file)
			if errors.Is(err, sqldump.ErrMySQLDump) {
				untested()
				return nil
			}
			if err != nil && v.ctx.Err() == nil {
				v.problem(partOf(of.name), fault.Hint(fault.Errorf("%s: the dump of database %s failed to load: %w", of.owner, of.name, err),
					"fix the database, then run: iwx-backup create; iwx-backup verify"))
			}
			v.dumps++
			return v.ctx.Err()
		})
		if err != nil {
			return err
		}
		dumps = dumps[n:]
	}
	return nil
}
