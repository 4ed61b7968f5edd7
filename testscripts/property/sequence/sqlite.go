package sequence

import (
	"context"
	"os"
	"sync"
	"time"

	"iwx/lib/sys/testenv"
)

// This file gives each site an SQLite database. Its content is a part of the site's data, so every check of that covers it.

// ledger is that database, in the document root. The balances in it always add up to zero.
const ledger = "/.ledger.db"

// changeLedger runs statements in the database of a document root.
func changeLedger(root, statements string) error {
	db, err := testenv.OpenState(root + ledger)
	if err != nil {
		return err
	}
	defer db.Close()
	_, err = db.Exec("PRAGMA synchronous = OFF; BEGIN IMMEDIATE; " + statements + "; COMMIT")
	return err
}

func createLedger(root, text string) {
	check(changeLedger(root, `DROP TABLE IF EXISTS note; DROP TABLE IF EXISTS account;
		CREATE TABLE note AS SELECT '`+text+`' AS text;
		CREATE TABLE account (id INTEGER PRIMARY KEY, balance INT, filler BLOB); CREATE INDEX by_balance ON account (balance);
		WITH n (id) AS (SELECT 1 UNION SELECT id + 1 FROM n LIMIT 100) INSERT INTO account SELECT id, 0, zeroblob(2000) FROM n`))
	must("chown --reference=%s %[1]s%s", root, ledger)
}

// readLedger returns the note in the database of a document root, or "" if there is none. It fails if that is damaged.
func readLedger(root string) string {
	if _, err := os.Stat(root + ledger); err != nil {
		return ""
	}
	db, err := testenv.OpenState(root + ledger)
	check(err)
	defer db.Close()
	var text, integrity string
	var sum int
	row := db.QueryRow("SELECT text, integrity_check, (SELECT SUM(balance) FROM account) FROM note, pragma_integrity_check")
	if err := row.Scan(&text, &integrity, &sum); err != nil || integrity != "ok" || sum != 0 {
		failf("%s is damaged: %v, %s, the balances add up to %d", root+ledger, err, integrity, sum)
	}
	return text
}

// whileBooking runs work, and meanwhile keeps changing the balances of all sites.
func (r *run) whileBooking(work func()) {
	ctx, stop := context.WithCancel(context.Background())
	var writer sync.WaitGroup
	var failed error
	writer.Go(func() {
		for failed == nil && ctx.Err() == nil {
			for _, s := range r.now.parts("", "sites") {
				if err := changeLedger(r.now.root(s), "UPDATE account SET balance = balance + IIF(id % 2, id + 1, -id)"); err != nil {
					failed = err
				}
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
	defer writer.Wait()
	defer stop()
	work()
	stop()
	writer.Wait()
	check(failed)
}
