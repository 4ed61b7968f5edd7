package shim

import (
	"errors"
	"strconv"

	"golang.org/x/sys/unix"
)

// lock returns the descriptor of the spec file in dir, locked. If the parent has locked the file already,
// inherited holds the number of that descriptor.
func lock(dir string, inherited []string) (file int, err error) {
	if len(inherited) > 0 {
		if file, err = strconv.Atoi(inherited[0]); err != nil {
			return -1, errors.New("descriptor " + strconv.Quote(inherited[0]) + " is not a number")
		}
	} else {
		path := dir + "/" + SpecFile
		if file, err = unix.Open(path, unix.O_RDWR|unix.O_CLOEXEC, 0); err != nil {
			return -1, opError("open", path, err)
		}
		// Wait for the lock: a process that checks whether the attempt runs has it for a moment.
		if err := unix.Flock(file, unix.LOCK_EX); err != nil {
			return -1, err
		}
	}
	unix.CloseOnExec(file)
	return file, nil
}
