package supervisor

import (
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"iwx/lib/site/sandbox"
	"iwx/lib/site/unit"
)

// releaseFor returns a text that changes when a service has to be replaced because of a deploy. For a program, that
// covers its working directory and the file tmp/restart.txt there, besides the document root.
func releaseFor(site *unit.Site, svc *unit.Service) (string, error) {
	release, err := releaseOf(site)
	if svc.Own == nil {
		return release, err
	}
	if err != nil {
		return err.Error(), err
	}
	dir, err := resolve(site, svc.Own.Directory, "its directory")
	if err != nil {
		return err.Error(), err
	}
	return release + "\n" + dir + "\n" + restartStamp(site, svc.Own.Directory), nil
}

// restartStamp returns when tmp/restart.txt in a directory of a site was last changed, or "" if it is missing. It uses
// the time of the inode, since SFTP clients often upload a file with its old modification time.
func restartStamp(of *unit.Site, dir string) (stamp string) {
	_ = asUser(of, filepath.Join(of.Dir, dir, "tmp"), func(root *os.Root) error {
		// Opening the file and its directory makes NFS check what it has cached, see nfs(5).
		file, err := root.OpenFile("restart.txt", os.O_RDONLY|unix.O_NONBLOCK, 0)
		if err != nil {
			return err
		}
		defer file.Close()
		var stat unix.Stat_t
		if err := unix.Fstat(int(file.Fd()), &stat); err != nil {
			return err
		}
		stamp = fmt.Sprint(stat.Ctim)
		return nil
	})
	return stamp
}

// becomeUser gives this thread the file permissions of a site's user. The user's directory admits it by its group.
func becomeUser(of *unit.Site) {
	_ = unix.Setfsgid(int(of.UID)) // Neither call reports errors.
	_ = unix.Setfsuid(int(of.UID))
}

// asUser calls use with the permissions of a site's user, and with a directory that no path can lead out of.
func asUser(of *unit.Site, dir string, use func(root *os.Root) error) error {
	return sandbox.OnOwnThread(func() error {
		becomeUser(of)
		root, err := os.OpenRoot(dir + "/.") // The suffix keeps a pipe with that name from being opened.
		if err != nil {
			return err
		}
		defer root.Close()
		return use(root)
	})
}

// findDeploys schedules the idle web applications whose release has changed since they last ran. The running ones notice
// that themselves, see stopWhen. It reads the storage without the lock.
func (s *Supervisor) findDeploys() {
	idle := map[*service]service{}
	s.locked("list idle web applications", func() {
		for _, svc := range s.services {
			if svc.isApplication() && svc.run == nil {
				idle[svc] = *svc
			}
		}
	})
	for svc, was := range idle {
		if _, err := os.Stat(was.site.Dir); err != nil { // A share that is away is no deploy.
			continue
		}
		release, _ := releaseFor(was.site, &was.Service) // The start reports the error.
		if release == was.release {
			continue
		}
		s.locked("schedule a web application", func() {
			if s.services[svc.Name] != svc || svc.release != was.release {
				return
			}
			svc.release = release
			if was.release != "" { // Otherwise this daemon sees it for the first time.
				s.schedule(svc)
			}
		})
	}
}
