package storage

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
)

// Client has the files with the identifier of the kernel's NFS client. By itself, the client
// identifies itself by the server's host name, and the NFS server takes two clients of one name for
// one: they lose their locks and files again and again
// (Documentation/filesystems/nfs/client-identifier.rst of the kernel).
//
// The identifier must not change while something is mounted, as that loses locks too. So a server with
// mounts gets it at its next boot.
type Client struct {
	MachineID string // path of machine-id(5)
	Options   string // a file for modprobe.d(5), from which the kernel's module gets the identifier
	Present   string // the file of the module that is loaded
}

// LocalClient returns the paths of this server.
func LocalClient() Client {
	return Client{
		MachineID: host.At("").MachineID, Options: "/etc/modprobe.d/iwx-nfs.conf",
		Present: "/sys/fs/nfs/net/nfs_client/identifier", // fs/nfs/sysfs.c
	}
}

// identifier returns the identifier: a hash, because a machine-id is not for other servers.
func (c Client) identifier() (string, error) {
	id, err := os.ReadFile(c.MachineID)
	if err != nil {
		return "", err
	}
	sum := sha256.Sum256(append([]byte("iwx nfs client "), bytes.TrimSpace(id)...))
	return hex.EncodeToString(sum[:16]), nil
}

// pendingChange returns what setIdentifier would change, "" for nothing.
func (c Client) pendingChange() (string, error) {
	id, err := c.identifier()
	if err != nil {
		return "", err
	}
	text, err := atomicfile.ReadText(c.Options)
	if err != nil || text == options(id) {
		return "", err
	}
	return "give the NFS client a unique identifier, effective at the next boot", nil
}

func options(id string) string {
	return "# Written by iwx, for an NFS server that has clients with the same host name.\noptions nfs nfs4_unique_id=" + id + "\n"
}

// setIdentifier writes the NFS client's identifier into the options of the kernel's module. If the module is
// loaded and mounted has no NFS mount, it also sets the identifier at once.
func (c Client) setIdentifier(mounted host.Mounts) error {
	id, err := c.identifier()
	if err != nil {
		return err
	}
	if err := atomicfile.WriteWithDir(c.Options, []byte(options(id)), 0o644); err != nil {
		return err
	}
	present, err := os.ReadFile(c.Present)
	switch {
	case errors.Is(err, fs.ErrNotExist): // the first mount loads the module
		return nil
	case err != nil || strings.TrimSpace(string(present)) == id || slices.ContainsFunc(mounted, isNFS):
		return err
	}
	return os.WriteFile(c.Present, []byte(id+"\n"), 0o644)
}
