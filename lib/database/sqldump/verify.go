package sqldump

import (
	"context"
	"errors"

	"iwx/lib/database"
	"iwx/lib/sys/fault"
)

// ErrMySQLDump is the error of Sandbox.Load for a complete dump from MySQL, about which MariaDB would prove nothing.
var ErrMySQLDump = errors.New("dumps from MySQL are only checked for completeness; to test one, load it as a copy: iwx-backup restore DOMAIN --database")

// Verify loads a dump of the database name as a restore would, and drops it again. The error says why it does not load.
func Verify(ctx context.Context, b *database.Sandbox, name, dump string) error {
	s := b.Server
	d, err := OpenSource(dump, name, nil)
	if err != nil {
		return err
	}
	defer d.Close()
	if d.mysql {
		return ErrMySQLDump
	}
	ctx, cancel := fault.WithTimeout(ctx, database.DumpLimit, s.String())
	defer cancel()
	loader, create := s.NewLoader(name, database.StagingPrefix+database.Stem(name), database.Nobody)
	loader.Siblings = d.References
	if err := s.Exec(ctx, append(RecreateStatements(loader.Database, d.Collation), create...)...); err != nil {
		return err
	}
	failed, err := loadInert(ctx, loader, d)
	if err == nil {
		err = firstFault(failed)
	}
	if e := (*database.SQLError)(nil); errors.As(err, &e) { // without the hints, which are about the cluster's server
		err = e
	}
	if dropErr := s.Exec(ctx, append(loader.Retire(false), database.DropDatabase(loader.Database))...); err == nil {
		return dropErr
	}
	return err
}
