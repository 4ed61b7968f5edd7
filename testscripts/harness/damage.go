package harness

import (
	"errors"
	"log"
	"os"

	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

// damageState zeroes the first page of a table that a daemon does not need to start, in the state below the root in its
// argument.
func damageState() {
	if err := zeroRootPage(host.At(os.Args[1]).State, "former_part"); err != nil {
		log.Fatal(err)
	}
}

func zeroRootPage(path, table string) error {
	db, err := testenv.OpenState(path)
	if err != nil {
		return err
	}
	var page, size int64
	err = db.QueryRow(`SELECT rootpage, page_size FROM sqlite_schema, pragma_page_size WHERE name = ?`, table).Scan(&page, &size)
	if err := errors.Join(err, db.Close()); err != nil { // Closing moves the write-ahead log into the file.
		return err
	}
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(make([]byte, size), (page-1)*size)
	return errors.Join(err, file.Close())
}
