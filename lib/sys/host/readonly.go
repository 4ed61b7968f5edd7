package host

import (
	"errors"

	"golang.org/x/sys/unix"
)

// IsReadOnly reports whether the file system of dir is read-only, or has shut down after an error. The mount flags do not
// always show that, so it tries a change that has no effect: removing an attribute that does not exist.
func IsReadOnly(dir string) bool {
	err := unix.Removexattr(dir, "user.iwx.absent")
	return errors.Is(err, unix.EROFS) || errors.Is(err, unix.EIO)
}
