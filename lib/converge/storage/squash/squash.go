// Package squash finds the files on the shares that a web server or PHP-FPM opens as root when it starts. Root on a node
// is nobody there (root_squash in exports(5)), so a configuration that works on the manager can stop them on every node.
// Apache's own test does not notice, because it opens neither logs nor keys.
//
// It also finds the document roots that are on no share. The package asks the installed web servers for their
// configuration, and changes nothing.
package squash

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// nobody is the UID and the GID that root on a node has on a share.
const nobody = 65534

// maxNamed limits the files that an error names.
const maxNamed = 10

// Manager is the server whose web servers are asked.
type Manager struct {
	Root    string // of its files; "" but in tests
	Storage conf.Storage
}

// CheckAll fails if the configuration of a web server names a shared file that it cannot open on a node.
func (m Manager) CheckAll(ctx context.Context) error {
	if !m.Storage.Enabled || m.Storage.Server != "" { // External shares may not be mounted yet.
		return nil
	}
	files := m.phpFiles(func(string) bool { return true })
	for _, web := range m.webServers() {
		files = append(files, m.ask(ctx, web, nil)...)
	}
	return m.check(ctx, files)
}

// Needs is what some configuration files make the web servers and PHP-FPM open.
type Needs struct {
	manager Manager
	files   []openedFile
}

// Check is like CheckAll for these needs. It assumes that an external server squashes root too.
func (n Needs) Check(ctx context.Context) error {
	if !n.manager.Storage.Enabled {
		return nil
	}
	return n.manager.check(ctx, n.files)
}

// LocalRoots returns the document roots that the manager has, and that are on no share. The paths are below its root.
func (n Needs) LocalRoots() (roots []string) {
	m := n.manager
	for _, file := range n.files {
		if file.isRoot && atomicfile.Exists(file.path) && !(m.Storage.Enabled && m.isShared(file.path)) {
			roots = lists.AppendNew(roots, strings.TrimPrefix(file.path, m.Root))
		}
	}
	return roots
}

// NeedsOf returns the needs of the configuration files at or below some paths.
func (m Manager) NeedsOf(ctx context.Context, paths []string) Needs {
	pushed := host.PathSet{}
	for _, name := range paths {
		pushed[m.at(name)] = true
		pushed[resolve(m.at(name))] = true
	}
	isPushed := func(source string) bool { return pushed.Covers(source) || pushed.Covers(resolve(source)) }

	files := m.phpFiles(isPushed)
	for _, web := range m.webServers() {
		overlaps := func(name string) bool { return host.Within(name, web.Base) || host.Within(web.Base, name) }
		if !slices.ContainsFunc(paths, overlaps) {
			continue
		}
		for _, file := range m.ask(ctx, web, m.availableSites(web, paths)) {
			if slices.ContainsFunc(file.sources, isPushed) {
				files = append(files, file)
			}
		}
	}
	return Needs{m, files}
}

// webServers returns those that are installed.
func (m Manager) webServers() (installed []host.WebServer) {
	for _, web := range host.FamilyOf(m.Root).Web {
		if atomicfile.Exists(m.at(web.Config)) {
			installed = append(installed, web)
		}
	}
	return installed
}

// availableSites returns those of the paths that are virtual hosts which a2ensite(8) has yet to enable.
func (m Manager) availableSites(web host.WebServer, paths []string) (files []string) {
	for _, name := range paths {
		isAvailable := filepath.Dir(name) == filepath.Join(web.Base, "sites-available")
		isEnabled := atomicfile.Exists(filepath.Join(m.at(web.Sites), filepath.Base(name)))
		if isAvailable && !isEnabled && atomicfile.Exists(m.at(name)) {
			files = append(files, m.at(name))
		}
	}
	return files
}

// check returns the error for those files that are on a share and closed to root on a node.
func (m Manager) check(ctx context.Context, files []openedFile) error {
	var lines []string
	for _, file := range files {
		if len(lines) == maxNamed {
			break
		}
		line := fmt.Sprintf("%s %s in %s", file.directive, file.path, file.sources[len(file.sources)-1])
		if !file.isRoot && !slices.Contains(lines, line) && m.isShared(file.path) && !file.isOpenToNobody(ctx) {
			lines = append(lines, line)
		}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if lines == nil {
		return nil
	}
	err := fault.New(fault.Failed, "the web server would fail on the nodes, where root cannot open these shared files: %s",
		strings.Join(lines, "; "))
	return fault.Hint(err, "move logs to /var/log and keys to /etc, then run this command again; see ROOT ON A NODE in iwx-storage(7)")
}

// isShared reports whether a file is on a share, or a link leads there.
func (m Manager) isShared(file string) bool {
	target := resolve(file)
	return slices.ContainsFunc(m.Storage.Paths(), func(share string) bool { return host.Within(target, resolve(m.at(share))) })
}

// isOpenToNobody asks the kernel whether root on a node could open the file. A missing log counts as closed, even in a
// directory that anybody can write: the manager would create it, for root alone.
func (f openedFile) isOpenToNobody(ctx context.Context) bool {
	test := command.Clean(ctx, "test", "-r", f.path)
	if f.isLog {
		test = command.Clean(ctx, "test", "-w", f.path)
	}
	if f.isDir {
		test = command.Clean(ctx, "test", "-d", f.path)
	}
	if test.SysProcAttr == nil {
		test.SysProcAttr = &syscall.SysProcAttr{}
	}
	test.SysProcAttr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	return command.Execute(test) == nil
}

// at returns where this machine has a file of the server.
func (m Manager) at(name string) string { return filepath.Join("/", m.Root, name) }

// resolve returns an absolute path without its symbolic links, as far as it exists.
func resolve(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	if path == "/" {
		return path
	}
	return filepath.Join(resolve(filepath.Dir(path)), filepath.Base(path))
}
