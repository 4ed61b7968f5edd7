package migrate

import (
	"context"
	"os"
	"path"
	"path/filepath"
	"sync"

	"iwx/lib/archive"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/snapshot"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/panics"
)

// Creating an account mostly waits for MariaDB and other programs, so the next archive is unpacked meanwhile.

// unpacked is an archive in a stage on the shared storage.
type unpacked struct {
	*snapshot.Stage
	stats   archive.Stats
	refused error // the entries that a dry run has passed over
}

func (u *unpacked) dir() string { return filepath.Join(u.Dir, "archive") }

// unpack unpacks an archive into a new stage, which the caller removes.
func (m *Importer) unpack(ctx context.Context, file string, o archive.Options) (*unpacked, error) {
	parent, err := account.Homes{Root: m.server.Root}.MakeParent(&site.Site{Account: site.Account{Dir: path.Join(m.server.Config.Homes(), "user")}})
	if err != nil {
		return nil, err
	}
	u := &unpacked{}
	if u.Stage, err = snapshot.NewStage(parent); err != nil {
		return nil, err
	}
	if err = os.Mkdir(u.dir(), 0o700); err == nil {
		u.stats, err = archive.Unpack(ctx, file, u.dir(), o)
	}
	if u.refused = err; err != nil && (!o.Skim || u.stats.Digest == "") {
		_ = u.Remove() // or the next stage does
		return nil, err
	}
	return u, nil
}

// ahead is an archive that is unpacked in the background.
type ahead struct {
	file   string
	stop   context.CancelFunc
	done   sync.WaitGroup
	result *unpacked // nil after an error
}

// unpackAhead begins to unpack a small archive. It leaves most of the free space in dir to the current import. If
// it fails, the archive is unpacked again in its turn, which a pipe would not allow.
func (m *Importer) unpackAhead(file, dir string) {
	space, inodes, _ := archive.Room(dir) // none after an error
	o := archive.Options{MaxBytes: min(space/8, 1<<30), MaxEntries: min(inodes/8, space>>15, archive.MaxEntries)}
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() || info.Size() >= o.MaxBytes/4 || o.MaxEntries == 0 {
		return
	}
	ctx, stop := context.WithCancel(m.ctx)
	a := &ahead{file: file, stop: stop}
	m.ahead = a
	a.done.Go(func() {
		defer stop()
		err := panics.Catch(func() (err error) {
			if a.result, err = m.unpack(ctx, file, o); err != nil {
				return err
			}
			return atomicfile.SyncFileSystem(a.result.Dir) // which leaves little for the import's own sync
		})
		if err != nil && a.result != nil {
			_ = a.result.Remove() // or the next stage does
			a.result = nil
		}
	})
}

// takeAhead returns an archive if unpackAhead has unpacked it, or else nil.
func (m *Importer) takeAhead(file string) *unpacked {
	a := m.ahead
	if a == nil || a.file != file {
		m.Close()
		return nil
	}
	a.done.Wait()
	m.ahead = nil
	return a.result
}

// Close removes an archive that was unpacked ahead and not imported. Repeating it is safe.
func (m *Importer) Close() {
	if a := m.ahead; a != nil {
		a.stop()
		if u := m.takeAhead(a.file); u != nil {
			_ = u.Remove() // or the next stage does
		}
	}
}
