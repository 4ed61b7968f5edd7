package main

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"iwx/testscripts/fixtures/load"
)

// What each site of the backup benchmark has. WordPress has 12 tables too.
const (
	siteFiles  = 20
	siteTables = 12
	tableRows  = 50
)

// hosting is a manager with its own MariaDB, a snapshot repository, and sites with files and databases.
type hosting struct {
	*cluster
	sites int
}

// backups compares a snapshot without changes with the plain programs, and what one site costs among 100 and 1,000.
func (b *bench) backups() error {
	for _, version := range [][]string{{"restic", "version"}, {"mariadbd", "--version"}} {
		out, _ := exec.Command(version[0], version[1]).Output()
		fmt.Printf("%s", out)
	}
	var small, large hosting
	for i, h := range []*hosting{&small, &large} {
		h.sites = load.Count([]int{100, 1000}[i])
		var err error
		h.cluster, err = b.startCluster(fmt.Sprintf("backups-%d", i), 0,
			fmt.Sprintf("[dns]\nprovider = \"none\"\n[site]\nweb_server = \"apache2\"\n[database]\nserver = \"127.0.0.2:%d\"\n[backup]\nrepository = \"/repository\"\n", 3306+i))
		if h.cluster != nil {
			defer h.stop()
		}
		if err == nil {
			err = h.configure(3306 + i)
		}
		if err != nil {
			return err
		}
	}

	// restic fits the cost of a key to the machine's speed when it creates it, and pays it again at each start. So both
	// repositories are created at the same moment, or a restore would mostly compare their keys.
	created := make(chan error)
	go func() { created <- small.task("iwx-backup", "create")(0) }()
	if err := cmp.Or(large.task("iwx-backup", "create")(0), <-created, small.populate(), large.populate()); err != nil {
		return err
	}

	for _, prepare := range []func(int) error{large.shell("restic init"), large.plain} {
		if err := prepare(0); err != nil {
			return err
		}
	}
	table := "\n| | compared with | measured | ratio | at most |\n|---|---|---|---|---|\n"
	add := []string{"iwx-site", "add", "one#.example", "--database"}
	restore := []string{"iwx-backup", "restore", "site0.example", "--replace"}
	for _, m := range []struct {
		what           string
		most           float64
		runs           int
		base, measured func(run int) error
	}{
		{fmt.Sprintf("`iwx-backup create` without changes, %d sites, against mariadb-dump and restic", large.sites), 1.5, 3, large.plain, large.task("iwx-backup", "create")},
		{fmt.Sprintf("`iwx-backup restore --replace`, %d sites against %d", large.sites, small.sites), 2, 5, small.task(restore...), large.task(restore...)},
		{fmt.Sprintf("`iwx-site add --database`, %d sites against %d", large.sites, small.sites), 2, 9, small.task(add...), large.task(add...)},
	} {
		took, err := inTurns(m.runs, m.base, m.measured)
		if err != nil {
			return err
		}
		b.report(m.what, "", "%s against %s", took[1], took[0])
		table += fmt.Sprintf("| %s | %s | %g |\n", m.what, compared(took[0].median(), took[1].median()), m.most)
	}
	fmt.Print(table)
	return b.binaryLogs(&small, &large)
}

// binaryLogs measures the time that storing MariaDB's binary logs adds to a snapshot, and their share of the repository.
func (b *bench) binaryLogs(small, large *hosting) error {
	createWith := func(format string) func(int) error { // Only logs of rows are stored.
		set := small.shell("mariadb --no-defaults --socket=run/mysqld/mysqld.sock -e 'SET GLOBAL binlog_format = " + format + "'")
		return func(run int) error { return cmp.Or(set(run), small.task("iwx-backup", "create")(run)) }
	}
	took, err := inTurns(5, createWith("MIXED"), createWith("ROW"))
	if err != nil {
		return err
	}
	b.report(fmt.Sprintf("`iwx-backup create` without changes, %d sites, with and without the binary logs", small.sites), "", "%s against %s", took[1], took[0])

	err = large.shell(`restic() { env -u RESTIC_PASSWORD restic -r repository -p var/lib/iwx/pki/ca.key "$@"; }
		logs=$(restic snapshots --json | grep -o '[^"]*/binary-logs' | head -n 1)
		size() { restic stats --json --mode raw-data "$@" | sed 's/.*"total_size":\([0-9]*\).*/\1/'; }
		echo $(cat mysql/binlog.0* | wc -c) $(size --host "$logs") $(size) >sizes`)(0)
	if err != nil {
		return err
	}
	text, err := os.ReadFile(filepath.Join(large.dir, "manager", "sizes"))
	if err != nil {
		return err
	}
	var written, stored, all float64
	if _, err := fmt.Sscan(string(text), &written, &stored, &all); err != nil {
		return err
	}
	b.report(fmt.Sprintf("binary logs of %d sites", large.sites), "", "%.1f MB written, %.1f MB of the repository's %.1f MB", written/1e6, stored/1e6, all/1e6)
	return nil
}

// inTurns times two tasks alternately, so that other load on the machine affects both alike.
func inTurns(runs int, tasks ...func(run int) error) (took [2]spread, err error) {
	for run := range load.Count(runs) {
		for i, task := range tasks {
			begin := time.Now()
			if err := task(run); err != nil {
				return took, err
			}
			took[i] = append(took[i], time.Since(begin))
			slices.Sort(took[i])
		}
	}
	return took, nil
}

// task returns a task that runs a tool, and fails on a warning. A # stands for the number of the run.
func (h *hosting) task(args ...string) func(int) error {
	return func(run int) error {
		line := strings.ReplaceAll(strings.Join(args, " "), "#", fmt.Sprint(run))
		out, err := h.command("manager", strings.Fields(line)...).CombinedOutput()
		if err != nil || strings.Contains(string(out), "warning: ") {
			return fmt.Errorf("%s: %v\n%s", line, err, out)
		}
		return nil
	}
}

// shell returns a task that runs a script in the manager's root directory, with a restic repository of its own.
func (h *hosting) shell(script string) func(int) error {
	return func(int) error {
		cmd := exec.Command("sh", "-ec", script)
		cmd.Dir = filepath.Join(h.dir, "manager")
		cmd.Env = append(os.Environ(), "RESTIC_REPOSITORY="+h.dir+"/plain", "RESTIC_CACHE_DIR="+h.dir+"/cache", "RESTIC_PASSWORD=plain")
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w\n%s", script, err, out)
		}
		return nil
	}
}

// plain is the fastest backup of the same data without iwx: one run of mariadb-dump, and one of restic.
func (h *hosting) plain(run int) error {
	return h.shell(`mariadb-dump --no-defaults --socket=run/mysqld/mysqld.sock --single-transaction --routines --events --hex-blob --all-databases >all.sql
		restic backup --exclude database.sql srv/iwx all.sql`)(run)
}

// configure writes the files of the services, and starts MariaDB.
func (h *hosting) configure(port int) error {
	root := filepath.Join(h.dir, "manager")
	files := map[string]string{"run/mysqld/keep": "", "srv/iwx/keep": ""}
	for name, text := range serviceFiles() {
		files[name] = strings.ReplaceAll(text, "ROOT", root)
	}
	if err := writeFiles(root, files); err != nil {
		return err
	}
	return h.startMariaDB(root, port)
}

// populate adds the sites with their files and tables, and stores a snapshot of them.
func (h *hosting) populate() error {
	var list, sql strings.Builder
	root, files := filepath.Join(h.dir, "manager"), map[string]string{}
	for i := range h.sites {
		fmt.Fprintf(&list, "site%d.example user=site%[1]d database\n", i)
		for n := range siteFiles {
			files[fmt.Sprintf("srv/iwx/home/site%d/public_html/page%d.html", i, n)] = strings.Repeat(fmt.Sprintf("page %d of site %d\n", n, i), 200)
		}
		for n := range siteTables {
			fmt.Fprintf(&sql, "USE site%d; CREATE TABLE t%d (id INT PRIMARY KEY, text TEXT) SELECT seq AS id, SHA2(RAND(), 512) AS text FROM seq_1_to_%d;\n", i, n, tableRows)
		}
	}
	if _, err := h.tool("manager", []byte(list.String()), "iwx-site", "add", "--from", "-"); err != nil {
		return err
	}
	files["tables.sql"] = "SET GLOBAL innodb_flush_log_at_trx_commit = 0;\n" + sql.String() + "SET GLOBAL innodb_flush_log_at_trx_commit = 1;\n"
	if err := writeFiles(root, files); err != nil {
		return err
	}
	if err := h.shell("mariadb --no-defaults --socket=run/mysqld/mysqld.sock <tables.sql")(0); err != nil {
		return err
	}
	return h.task("iwx-backup", "create")(0)
}

// startMariaDB starts a server with binary logs and otherwise its default settings, and waits until it answers.
func (h *hosting) startMariaDB(root string, port int) error {
	if err := h.shell("mariadb-install-db --no-defaults --datadir=$PWD/mysql --tmpdir=$PWD --auth-root-authentication-method=socket --skip-test-db")(0); err != nil {
		return err
	}
	server := exec.Command("mariadbd", "--no-defaults", "--user=root", "--datadir="+root+"/mysql", "--socket="+root+"/run/mysqld/mysqld.sock",
		"--tmpdir="+root, "--bind-address=127.0.0.2", fmt.Sprint("--port=", port), "--skip-name-resolve",
		"--log-bin=binlog", "--binlog-format=ROW", "--log-bin-trust-function-creators")
	server.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := server.Start(); err != nil {
		return err
	}
	h.procs = append(h.procs, server)
	return h.shell("timeout 60 sh -c 'until mariadb-admin --no-defaults --socket=run/mysqld/mysqld.sock ping; do sleep 0.1; done'")(0)
}

// writeFiles writes files below root, by their relative paths.
func writeFiles(root string, files map[string]string) error {
	for name, text := range files {
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}
