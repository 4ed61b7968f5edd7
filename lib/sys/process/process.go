// Package process reads the process table as proc(5) shows it: who is whose
// child, who leads which session, and when each was started.
//
// A process may come and go while the table is read; callers that must reach all
// of them read it again until none is left.
//
// The package is linked into the shim, and does without package os, which alone
// is a tenth of a small program's size and start-up.
package process

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/lists"
)

// Process is one line of the table.
type Process struct {
	PID        int
	Name       string // of the program, up to 15 bytes, not always UTF-8
	State      byte   // 'R', 'S', …; 'Z' has ended, and its parent has not waited for it
	Parent     int
	Session    int
	StartTicks uint64 // clock ticks since boot; with PID it names one process
}

// Args returns the command line of this process, the program's name first.
func Args() ([]string, error) {
	line, err := ReadFile("/proc/self/cmdline")
	return strings.Split(strings.TrimSuffix(string(line), "\x00"), "\x00"), err
}

// Get returns the process with the given id; errors are those of reading
// /proc/PID/stat.
func Get(pid int) (Process, error) { return get("/proc", pid) }

func get(dir string, id int) (Process, error) {
	stat, err := ReadFile(dir + "/" + strconv.Itoa(id) + "/stat")
	if err != nil {
		return Process{}, err
	}
	return parse(id, string(stat))
}

// Activity returns a text that changes whenever a process computes, reads, writes or is paged in.
func Activity(pid int) string {
	stat, _ := ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	io, _ := ReadFile("/proc/" + strconv.Itoa(pid) + "/io") // Some kernels lack it.
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	const state, minorFaults, systemTime = 3, 10, 15 // as proc(5) counts them
	if len(fields) <= systemTime-state {
		return ""
	}
	return strings.Join(fields[minorFaults-state:systemTime-state+1], " ") + string(io)
}

// List returns every process that can be seen.
func List() ([]Process, error) { return list("/proc") }

// UIDs returns the real, effective, saved and file system UIDs of all processes that have not ended.
func UIDs() map[uint32]bool {
	uids := map[uint32]bool{}
	table, _ := List() // Without /proc, there is nothing to see.
	for _, p := range table {
		status, err := ReadFile("/proc/" + strconv.Itoa(p.PID) + "/status")
		if err != nil || p.State == 'Z' && strings.Contains(string(status), "\nThreads:\t1\n") {
			continue
		}
		_, line, _ := strings.Cut(string(status), "\nUid:")
		line, _, _ = strings.Cut(line, "\n")
		for field := range strings.FieldsSeq(line) {
			if uid, err := strconv.ParseUint(field, 10, 32); err == nil {
				uids[uint32(uid)] = true
			}
		}
	}
	return uids
}

// Threads returns the threads of a process, each with its own id as PID.
func Threads(pid int) ([]Process, error) { return list("/proc/" + strconv.Itoa(pid) + "/task") }

// list returns the processes in a directory like /proc. It skips those that end meanwhile.
func list(dir string) ([]Process, error) {
	fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, errors.New("open " + dir + ": " + err.Error())
	}
	defer unix.Close(fd)
	var names []string
	buf := make([]byte, 8<<10)
	for {
		n, err := unix.ReadDirent(fd, buf)
		if err != nil {
			return nil, errors.New("read " + dir + ": " + err.Error())
		}
		if n == 0 {
			break
		}
		_, _, names = unix.ParseDirent(buf[:n], -1, names)
	}
	table := make([]Process, 0, len(names))
	for _, name := range names {
		id, err := strconv.Atoi(name)
		if err != nil {
			continue
		}
		if p, err := get(dir, id); err == nil {
			table = append(table, p)
		}
	}
	return table, nil
}

// ReadFile returns the content of a small file of /proc, with a third of the system calls of os.ReadFile.
func ReadFile(path string) ([]byte, error) {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, errors.New("open " + path + ": " + err.Error())
	}
	defer unix.Close(fd)
	b := make([]byte, 0, 1024)
	for {
		n, err := unix.Read(fd, b[len(b):cap(b)])
		if err != nil {
			return nil, errors.New("read " + path + ": " + err.Error())
		}
		if n == 0 {
			return b, nil
		}
		b = append(b[:len(b)+n], 0)[:len(b)+n] // makes room for the next read
	}
}

// Children returns the children of a process that have not ended, the newest first.
func Children(parent int) ([]Process, error) {
	table, err := List()
	children := slices.DeleteFunc(table, func(p Process) bool { return p.Parent != parent || p.State == 'Z' })
	slices.SortFunc(children, func(a, b Process) int {
		return cmp.Or(cmp.Compare(b.StartTicks, a.StartTicks), cmp.Compare(b.PID, a.PID))
	})
	return children, err
}

// Descendants returns the processes in table that descend from the pid root, in no order.
func Descendants(table []Process, root int) []Process {
	children := lists.Group(table, func(p Process) int { return p.Parent })
	found := children[root]
	delete(children, root)
	for i := 0; i < len(found); i++ {
		pid := found[i].PID
		found = append(found, children[pid]...)
		delete(children, pid) // ids reused while the table was read could form a ring
	}
	return found
}

// parse reads a line of /proc/PID/stat. The name in parentheses may itself hold
// spaces and parentheses, so that fields are counted from the last one.
func parse(pid int, stat string) (Process, error) {
	end := strings.LastIndexByte(stat, ')')
	fields := strings.Fields(stat[end+1:])
	const state, parent, session, start = 3, 4, 6, 22 // as proc(5) counts them
	if end < 0 || len(fields) <= start-state {
		return Process{}, errors.New("process " + strconv.Itoa(pid) + ": malformed stat line")
	}
	p := Process{PID: pid, Name: stat[strings.IndexByte(stat, '(')+1 : end], State: fields[0][0]}
	var errs [3]error
	p.Parent, errs[0] = strconv.Atoi(fields[parent-state])
	p.Session, errs[1] = strconv.Atoi(fields[session-state])
	p.StartTicks, errs[2] = strconv.ParseUint(fields[start-state], 10, 64)
	return p, errors.Join(errs[:]...)
}
