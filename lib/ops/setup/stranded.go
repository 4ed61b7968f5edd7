package setup

import (
	"io/fs"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// listStrandedFiles prints the files that have changed on a manager since its standby's last complete run of the
// mirror. If the standby has replaced this manager as lost, these are the uploads and messages that customers
// miss. It prints nothing on a node, without a standby, or after a planned switch.
func (here *Host) listStrandedFiles() error {
	if here.Identity == nil || !here.IsManager() {
		return nil
	}
	successor, err := here.Store.Successor(here.Ctx)
	if err != nil || successor != nil && successor.HandedOver {
		return err
	}
	nodes, err := here.Store.Statuses(here.Ctx)
	i := slices.IndexFunc(nodes, func(n cluster.Node) bool { return n.Status.Mirror != nil && n.Status.Mirror.LastFullCopy != 0 })
	if err != nil || i < 0 {
		return err
	}
	defer here.AnnounceIfSlow("look for files that the standby does not have")()
	copied, now, count := cluster.TimeFromMillis(nodes[i].Status.Mirror.LastFullCopy), here.Now(), 0
	shares := []string{mailserver.Mailboxes}
	if config, err := conf.Load(here.Ctx, here.Paths.Config); err != nil {
		here.Warnf("cannot check for shared files that are missing on the standby: %v", err)
	} else if config.Storage.Server == "" {
		shares = append(shares, config.Storage.Paths()...)
	}
	for _, share := range shares {
		err := filepath.WalkDir(filepath.Join("/", here.Root, share), func(path string, entry fs.DirEntry, err error) error {
			if err != nil || !entry.Type().IsRegular() {
				return here.Ctx.Err() // there may be no mailboxes
			}
			info, err := entry.Info()
			if err != nil {
				return nil
			}
			changed := time.Unix(info.Sys().(*syscall.Stat_t).Ctim.Unix()) // an upload can set the other times
			if wait.Between(copied, changed, now) == 0 {
				return nil
			}
			count++
			return here.Printf("%q\n", path)
		})
		if err != nil {
			return err
		}
	}
	if count > 0 {
		here.Warnf("%s changed here after %s, when %s made its last full copy; they remain on this server", human.Count(count, "file", "files"), copied.UTC().Format(time.RFC3339), nodes[i].Name)
	}
	return nil
}
