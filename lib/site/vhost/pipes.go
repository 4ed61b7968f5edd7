package vhost

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/process"
	"iwx/lib/sys/sockets"
)

// FreeWorkers frees the workers of Apache that wait for a named pipe of a site, and returns the paths of the
// pipes. With a pipe that is called .htaccess, a customer could stop all workers for good: each waits in
// open(2) until somebody writes. FreeWorkers also removes all permissions of the pipe, so that no worker
// waits there again. nginx does not wait. It looks only at the processes that suspect selects.
func (s *Server) FreeWorkers(suspect func(pid string) bool) (pipes []string, err error) {
	if s.Syntax != "apache" {
		return nil, nil
	}
	main, err := host.ReadPID(s.belowRoot(s.pid))
	if err != nil || main == 0 {
		return nil, err
	}
	workers, err := workersOf(main)
	if err != nil {
		return nil, err
	}
	for _, worker := range workers {
		if !suspect(worker) {
			continue
		}
		threads, _ := filepath.Glob("/proc/" + worker + "/task/*") // the pattern is valid
		for _, thread := range threads {
			path := openedPath(thread)
			if path == "" {
				continue
			}
			freed, err := freePipe(thread + "/root" + path) // not cleaned: it may begin with /..
			if err != nil {
				return pipes, err
			}
			if freed {
				pipes = append(pipes, path)
			}
		}
	}
	return pipes, nil
}

// Workers returns the PIDs of the children of the server's main process, or nil if it does not run.
func (s *Server) Workers() []string {
	main, err := host.ReadPID(s.belowRoot(s.pid))
	if err != nil || main == 0 {
		return nil
	}
	workers, _ := workersOf(main) // It may just have ended.
	return workers
}

// MayHaveConnections is false if all TCP sockets of a worker process are listeners.
func MayHaveConnections(pid string) bool {
	number, _ := strconv.Atoi(pid)
	listening, err := sockets.ListeningTCP()
	if err != nil {
		return true
	}
	for inode := range tcpSockets(number) {
		if _, listens := listening[inode]; !listens {
			return true
		}
	}
	return false
}

// workersOf returns the PIDs of the children of Apache's main process. While one exits, it may miss another. It
// avoids reading the whole process table, which grows with the sites that run.
func workersOf(main int) (pids []string, err error) {
	if text, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", main)); err == nil {
		return strings.Fields(string(text)), nil
	}
	children, err := process.Children(main) // a kernel without CONFIG_PROC_CHILDREN
	return lists.Map(children, func(child process.Process) string { return strconv.Itoa(child.PID) }), err
}

// openedPath returns the absolute path that a thread is opening with openat(2) right now, or "". thread is
// its directory in proc(5). The system call has the address of the path, which is read from the memory of
// the thread.
func openedPath(thread string) string {
	const pathArgument = 2 // of openat(2), after the number of the call
	text, _ := process.ReadFile(filepath.Join(thread, "syscall"))
	call := strings.Fields(string(text)) // "running", or the number and the arguments
	if len(call) <= pathArgument || call[0] != strconv.Itoa(unix.SYS_OPENAT) {
		return ""
	}
	address, err := strconv.ParseInt(call[pathArgument], 0, 64)
	if err != nil {
		return ""
	}
	memory, err := os.Open(filepath.Join(thread, "mem"))
	if err != nil {
		return "" // it has ended
	}
	defer memory.Close()
	path := make([]byte, unix.PathMax)
	n, _ := memory.ReadAt(path, address) // what follows the path may not be readable
	path, _, terminated := bytes.Cut(path[:n], []byte{0})
	if !terminated || !filepath.IsAbs(string(path)) {
		return ""
	}
	return string(path)
}

// freePipe wakes the threads that block in opening the named pipe at path, and removes its permissions so
// that none blocks there again. freed is false if the file is no pipe, belongs to a system user, or has no
// reader.
func freePipe(path string) (freed bool, err error) {
	fd, err := unix.Open(path, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return false, nil // it is gone, or the thread is
	}
	defer unix.Close(fd)
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil || st.Mode&unix.S_IFMT != unix.S_IFIFO || st.Uid < host.FirstUID {
		return false, err
	}
	// Opening the pipe for writing wakes the readers. Use the descriptor: the user could replace the path.
	itself := fmt.Sprintf("/proc/self/fd/%d", fd)
	writer, err := unix.Open(itself, unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.ENXIO) {
		return false, nil // nobody waits
	}
	if err == nil {
		defer unix.Close(writer)
		err = unix.Chmod(itself, 0)
	}
	if err != nil {
		return false, &fs.PathError{Op: "unblock the readers of", Path: path, Err: err}
	}
	return true, nil
}
