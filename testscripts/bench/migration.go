package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"iwx/lib/sys/testenv"
	"iwx/testscripts/fixtures/cpmove"
	"iwx/testscripts/fixtures/load"
)

// plainImport unpacks the archives, loads their dumps, and syncs the disk.
const plainImport = `mkdir plain
	sql() { mariadb --no-defaults --socket=run/mysqld/mysqld.sock "$@"; }
	for archive in ../archives/*; do tar -xzf $archive -C plain; done
	for dump in plain/*/mysql/*_bulk.sql; do
		name=plain_$(basename $dump .sql)
		{ echo "CREATE DATABASE $name; USE $name;"; cat $dump; } | sql
	done
	for dump in plain/*/mysql/*_wp.sql; do
		sed 's/_0900_ai_ci/_unicode_ci/g; s/_wp\b/_plain/g; s/DEFINER=[^ *]*//' $dump | sql
	done
	sync -f .`

// migration compares iwx-site import with tar and mariadb, on the same cPanel archives. A row such as 20x2 stands for 20 accounts
// of 2 MB.
func (b *bench) migration(rows []string) error {
	if len(rows) == 0 {
		rows = []string{"100x100", "1x10", "1x1000", "1x10000"}
	}
	started, err := b.startCluster("migration", 0, "[site]\nweb_server = \"apache2\"\n[database]\nserver = \"127.0.0.2\"\n")
	if started != nil {
		defer started.stop()
	}
	if err != nil {
		return err
	}
	h := &hosting{cluster: started}
	if err := h.prepareImports(); err != nil {
		return err
	}
	table := "\n| | tar and mariadb | iwx-site import | ratio | peak memory |\n|---|---|---|---|---|\n"
	for i, row := range rows {
		var accounts, megabytes int
		_, err := fmt.Sscanf(row, "%dx%d", &accounts, &megabytes)
		if err != nil || accounts < 1 || megabytes < 1 {
			return fmt.Errorf("row %q is not of the form ACCOUNTSxMEGABYTES", row)
		}
		accounts, megabytes = load.Count(accounts), load.Count(megabytes)
		files, err := h.writeArchives(fmt.Sprintf("row%d", i), accounts, megabytes)
		if err != nil {
			return err
		}
		plain, err := measure(1, func() error { return h.shell(plainImport)(0) })
		if err == nil {
			err = h.shell("rm -r plain; sync -f .")(0)
		}
		if err != nil {
			return err
		}
		var peak int
		took, err := measure(1, func() (err error) { peak, err = h.importArchives(files); return err })
		if err != nil {
			return err
		}
		what := fmt.Sprintf("%d × %s MB", accounts, count(float64(megabytes)))
		b.report("iwx-site import, "+what, "1.5", "%s against %s, %d MiB", short(took.median()), short(plain.median()), peak>>10)
		table += fmt.Sprintf("| %s | %s | %d MiB |\n", what, compared(plain.median(), took.median()), peak>>10)
	}
	fmt.Print(table)
	return nil
}

// prepareImports starts MariaDB, and configures the manager's web and mail servers. These do not run, so nothing is reloaded.
func (h *hosting) prepareImports() error {
	files := commonFiles()
	files["etc/dovecot/dovecot.conf"], files["run/mysqld/keep"], files["srv/iwx/keep"] = "!include local.conf\n", "", ""
	for name, text := range serviceFiles() {
		files[name] = text
	}
	files["etc/apache2/sites-enabled/own.conf"] = "LoadModule proxy_http_module /usr/lib/apache2/modules/mod_proxy_http.so\n"
	if err := (&mailCluster{cluster: h.cluster}).layOut("manager", mailManager, files); err != nil {
		return err
	}
	php := testenv.PHP()
	if err := h.shell("mkdir -p usr/sbin etc/php/" + php + "/fpm/pool.d && ln -s /usr/sbin/php-fpm" + php + " usr/sbin")(0); err != nil {
		return err
	}
	return h.startMariaDB(filepath.Join(h.dir, "manager"), 3306)
}

// writeArchives replaces the archives by those of new accounts, and returns their paths.
func (h *hosting) writeArchives(prefix string, accounts, megabytes int) (files []string, err error) {
	if err := h.shell("rm -rf ../archives; mkdir ../archives")(0); err != nil {
		return nil, err
	}
	for n := range accounts {
		user := fmt.Sprint(prefix, "u", n)
		files = append(files, filepath.Join(h.dir, "archives", user+".tar.gz"))
		if err := cpmove.WriteFile(files[n], cpmove.Options{User: user, Simple: true, Size: int64(megabytes) * 1e6}); err != nil {
			return nil, err
		}
	}
	return files, h.shell("sync -f .")(0)
}

// importArchives runs the import, and returns its peak memory in KiB. The figure from wait(2) would include this program's.
func (h *hosting) importArchives(files []string) (peak int, err error) {
	cmd := h.command("manager", append([]string{"iwx-site", "import", "--yes", "--archive"}, files...)...)
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	done := make(chan error, 1)
	go func() { done <- cmd.Wait() }()
	highWater := regexp.MustCompile(`VmHWM:\s*(\d+)`)
	for {
		select {
		case err := <-done:
			if err != nil {
				return 0, fmt.Errorf("iwx-site import: %w\n%s", err, &out)
			}
			return peak, nil
		case <-time.After(50 * time.Millisecond):
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", cmd.Process.Pid))
			if m := highWater.FindSubmatch(status); m != nil {
				peak, _ = strconv.Atoi(string(m[1]))
			}
		}
	}
}
