package preflight

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"iwx/lib/cluster/prereq"
	"iwx/lib/converge/nfs"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// unshared returns the result where there is no shared storage to check.
func (h Host) unshared() (r Result, yes bool) {
	if h.Paths.Sandboxed() {
		return ownRoot(), true
	}
	return skip("[storage] enabled is false in %s", h.Paths.Config), !h.Storage.Enabled
}

// nfsClient checks that the server can mount the shares.
func (h Host) nfsClient(context.Context) Result {
	if r, yes := h.unshared(); yes {
		return r
	}
	r := h.required(host.NFSClient, "sbin/mount.nfs", "usr/sbin/mount.nfs")
	if r.Status == prereq.OK && !h.kernelHas("nfs4", "fs/nfs/nfsv4") {
		return fail("use a kernel with CONFIG_NFS_V4_2", "the kernel has no NFS 4 client")
	}
	return r
}

// nfsServer also checks that version 4.2 is not disabled, nfs.conf(5). The kernel only
// lists the versions while the server runs.
func (h Host) nfsServer(context.Context) Result {
	if r, yes := h.unshared(); yes {
		return r
	}
	r := h.required(host.NFSServer, "sbin/rpc.nfsd", "usr/sbin/rpc.nfsd")
	switch versions := h.readFile("proc/fs/nfsd/versions"); {
	case r.Status != prereq.OK:
		return r
	case !h.kernelHas("nfsd", "fs/nfsd/nfsd"):
		return fail("use a kernel with CONFIG_NFSD_V4", "the kernel has no NFS server")
	case versions != "" && !strings.Contains(versions, "+4.2"):
		return fail("set vers4=y and vers4.2=y under [nfsd] in /etc/nfs.conf, then: systemctl restart nfs-server",
			"the NFS server does not serve version 4.2 (%s)", versions)
	}
	return r
}

// required is like checkInstalled, but fails if the program is missing.
func (h Host) required(p host.Program, files ...string) Result {
	r := h.checkInstalled(p, files...)
	if r.Status == prereq.Warn {
		r.Status = prereq.Fail
		r.Remedy += "; or disable shared storage: [storage] enabled = false in " + h.Paths.Config
	}
	return r
}

// kernelHas reports whether the kernel knows a file system, or can load its module. Where
// the directory of modules is missing, as in a container, it assumes so.
func (h Host) kernelHas(filesystem, module string) bool {
	dir := "lib/modules/" + h.Facts.Kernel
	known := strings.Contains(h.readFile("proc/filesystems")+"\n", "\t"+filesystem+"\n")
	builtin := strings.Contains(h.readFile(dir+"/modules.builtin"), "/"+module+".ko")
	return known || builtin || !h.exists(dir) || h.exists(dir+"/kernel/"+module+".ko*")
}

// shares checks the directories that the manager exports.
func (h Host) shares(context.Context) Result {
	if r, yes := h.unshared(); yes {
		return r
	}
	mounted, err := os.ReadFile(filepath.Join(h.Sys, nfs.Mountinfo))
	if err != nil {
		return fail("", "%v", err)
	}
	var parts []string
	for _, path := range h.Storage.Paths() {
		if err := nfs.CheckShare(h.Sys, path); err != nil {
			return fail(fault.HintOf(err), "%v", err)
		}
		// A client that invents file handles reaches the whole file system, exports(5).
		if at := host.ParseMounts(string(mounted)).At(path); len(at) == 0 || at[0].Root != "/" {
			parts = append(parts, path)
		}
	}
	if parts != nil {
		return warn("mount a separate file system there; see SECURITY in iwx(7)",
			"%s is part of a larger file system: a compromised node can read and change the rest of it, except for root-only files", strings.Join(parts, " "))
	}
	return ok("%s can be exported", strings.Join(h.Storage.Paths(), " "))
}

// mounts checks the mount points. It mounts each share of an external server once, to see
// that this works, and that a manager can make homes there. The manager's own shares cannot
// be tried before it knows this server: setup reports on those at its end.
func (h Host) mounts(ctx context.Context) Result {
	if r, yes := h.unshared(); yes {
		return r
	}
	info, err := os.ReadFile(filepath.Join(h.Sys, "proc/self/mountinfo"))
	if err != nil {
		return warn("", "cannot list the mounts: %v", err)
	}
	mounted := host.ParseMounts(string(info))
	for _, share := range h.Storage.Shares {
		m := nfs.Mount{Path: share.Path}
		if h.Storage.Server != "" {
			m.Source = nfs.Source(h.Storage.Server, share.Source())
		}
		if err := nfs.CheckMountPoint(h.Sys, mounted, m); err != nil {
			return fail(fault.HintOf(err), "%v", err)
		}
		if m.Source == "" {
			continue
		}
		hasHomes := h.Role == Manager && host.Within(h.Homes, share.Path)
		err := nfs.Try(ctx, h.Command, filepath.Join(h.Sys, "run"), m.Source, hasHomes)
		if errors.Is(err, nfs.ErrSquashed) {
			return fail("export it to this server with the options rw,no_root_squash; see exports(5)", "%s holds the site homes, but %v", m.Source, err)
		}
		if err != nil {
			return fail("check that the server exports it to this address and that port 2049 is open", "%s cannot be mounted: %v", m.Source, err)
		}
	}
	if h.Storage.Server != "" {
		return ok("%s can be mounted from %s", strings.Join(h.Storage.Paths(), " "), h.Storage.Server)
	}
	return ok("nothing else is mounted or stored at %s", strings.Join(h.Storage.Paths(), " "))
}
