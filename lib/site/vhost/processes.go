package vhost

import (
	"bytes"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/process"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// processes describes a running web server. It is empty if the server does not run.
type processes struct {
	main      int
	listeners []sockets.TCP
	current   int          // the number of workers that accept connections
	old       []oldProcess // the workers that only finish the connections that they have

	connections map[uint32]sockets.TCP // all of the host's, by inode; nil unless a child has sockets but no listener
}

// oldProcess is a worker that holds a visitor's connection, but has closed its listeners, as both servers' workers do when
// they are told to finish. Apache also tells them so when its load falls.
type oldProcess struct {
	pid         int
	id          string   // is not reused, unlike the PID
	connections []uint32 // the inodes of its visitors' connections
}

// processes looks at the server's processes. It runs no program, so it is cheap enough to be called every second.
// known has the processes that were old the last time.
func (s *Server) processes(known *history) (processes, error) {
	p, listening, err := s.listenersOnly()
	if p.main == 0 {
		return p, err
	}
	children, err := workersOf(p.main)
	for _, child := range children {
		pid, _ := strconv.Atoi(child)
		worker, gone := process.Get(pid)
		if gone != nil || programOf(pid) != s.Name {
			continue
		}
		if err := p.add(worker, listening, known); err != nil {
			return p, err
		}
	}
	return p, err
}

// listenersOnly is processes without the workers. It also returns all of the host's listeners, by inode.
func (s *Server) listenersOnly() (p processes, listening map[uint32]sockets.TCP, err error) {
	main, err := host.ReadPID(s.belowRoot(s.pid))
	if err != nil || main == 0 || programOf(main) != s.Name { // The file may be left from a crash.
		return p, nil, err
	}
	listening, err = sockets.ListeningTCP()
	if err != nil {
		return p, nil, err
	}
	for inode := range tcpSockets(main) {
		if listener, found := listening[inode]; found {
			p.listeners = append(p.listeners, listener)
		}
	}
	if len(p.listeners) > 0 { // Otherwise it is starting, or in another network namespace.
		p.main = main
	}
	return p, listening, nil
}

// add counts a child of the main process. Those that serve no visitors themselves do not count: nginx's cache manager has no
// TCP sockets, and a daemon of mod_wsgi has only those that its application has opened.
func (p *processes) add(worker process.Process, listening map[uint32]sockets.TCP, known *history) (err error) {
	var inodes []uint32
	for inode := range tcpSockets(worker.PID) {
		if _, listens := listening[inode]; listens {
			p.current++
			return nil
		}
		inodes = append(inodes, inode)
	}
	if inodes == nil {
		return nil
	}
	if p.connections == nil {
		p.connections, err = sockets.ConnectedTCP()
		if err != nil {
			return err
		}
	}
	old := oldProcess{pid: worker.PID, id: fmt.Sprint(worker.PID, "-", worker.StartTicks)}
	old.connections = lists.Filter(inodes, p.isVisitor)
	// The kernel no longer lists a connection that the visitor has reset, but Apache keeps its slot until the site answers.
	if len(old.connections) > 0 || known.find(old.id) != nil {
		p.old = append(p.old, old)
	}
	return nil
}

// isVisitor reports whether a socket is a connection to one of the server's ports.
func (p *processes) isVisitor(inode uint32) bool {
	connection, open := p.connections[inode]
	return open && slices.ContainsFunc(p.listeners, func(l sockets.TCP) bool { return l.At.Port() == connection.At.Port() })
}

// hasBacklog reports whether visitors are waiting for a worker to accept their connections.
func (p *processes) hasBacklog() bool {
	for _, listener := range p.listeners {
		if listener.Waiting > 0 {
			return true
		}
	}
	return false
}

// programOf returns the name of the file that a process runs, or "" if the process has ended.
func programOf(pid int) string {
	path, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid))
	if err != nil {
		return ""
	}
	return filepath.Base(strings.TrimSuffix(path, " (deleted)")) // An upgrade replaces the file.
}

// tcpSockets yields the inodes of a process's TCP sockets, in the order of their descriptors. Listeners come early, so a
// caller that looks for one does not pay for thousands of connections.
func tcpSockets(pid int) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		dir, err := os.Open(fmt.Sprintf("/proc/%d/fd", pid))
		if err != nil {
			return // It has ended.
		}
		defer dir.Close()
		for {
			names, err := dir.Readdirnames(1)
			if err != nil {
				return
			}
			inode, isTCP := tcpInode(filepath.Join(dir.Name(), names[0]))
			if isTCP && !yield(inode) {
				return
			}
		}
	}
}

// tcpInode returns the inode behind a link in /proc/PID/fd, if it is a TCP socket. It does not follow links to files,
// since those on the share can hang.
func tcpInode(link string) (inode uint32, isTCP bool) {
	target, _ := os.Readlink(link)
	number, isSocket := strings.CutPrefix(target, "socket:[")
	if !isSocket {
		return 0, false
	}
	protocol := make([]byte, 32)
	if _, err := unix.Getxattr(link, "system.sockprotoname", protocol); err != nil {
		return 0, false
	}
	parsed, err := strconv.ParseUint(strings.TrimSuffix(number, "]"), 10, 32)
	if err != nil {
		return 0, false
	}
	// The kernel lists the subflows of a Multipath TCP socket among the TCP sockets, under that socket's inode.
	isTCP = bytes.HasPrefix(protocol, []byte("TCP")) || bytes.HasPrefix(protocol, []byte("MPTCP"))
	return uint32(parsed), isTCP
}

var (
	serverLimit  = input.Pattern(`(?im)^\s*ServerLimit\s+(\d+)`)
	preforkLimit = input.Pattern(`(?im)^\s*(?:ServerLimit|MaxRequestWorkers|MaxClients)\s+(\d+)`)
	forThreads   = input.Pattern(`(?ims)^\s*<IfModule\s+(?:mpm_)?(?:event|worker)(?:_module|\.c)>.*?</IfModule>`)
)

// slotLimits returns the limits that a file of Apache sets on its processes. With the prefork MPM, a process is one worker,
// and old ones count against MaxRequestWorkers too.
func slotLimits(text []byte, prefork bool) (limits []int) {
	pattern := serverLimit()
	if prefork {
		pattern = preforkLimit()
		text = forThreads().ReplaceAll(text, nil)
	}
	for _, found := range pattern.FindAllSubmatch(text, -1) {
		limit, _ := strconv.Atoi(string(found[1]))
		limits = append(limits, limit)
	}
	return limits
}

// slots returns how many workers, old and current, the Apache with that main process can have. That is its ServerLimit,
// which only a restart changes. So a higher value than the default counts only if its file is older than the process.
func (s *Server) slots(main int) int {
	mapped, _ := os.ReadFile(fmt.Sprintf("/proc/%d/maps", main)) // If it has ended, the number does not matter.
	prefork := bytes.Contains(mapped, []byte("mod_mpm_prefork"))
	standard := 16
	if prefork {
		standard = 256
	}
	existing, err := s.Existing()
	if err != nil {
		return standard // The server's own test reports it.
	}
	lowest := 0
	for _, file := range existing.Files() {
		text, _ := os.ReadFile(file) // It has just been read.
		for _, limit := range slotLimits(text, prefork) {
			if changedSinceStart(file, main) {
				limit = min(limit, standard)
			}
			if lowest == 0 || limit < lowest {
				lowest = limit
			}
		}
	}
	if lowest == 0 {
		return standard
	}
	return lowest
}

// changedSinceStart reports whether a file may have been written after a process started.
func changedSinceStart(file string, pid int) bool {
	const tick = 10 * time.Millisecond // of proc(5), on all machines that iwx is built for
	var uptime unix.Timespec
	started, gone := process.Get(pid)
	info, err := os.Stat(file)
	if gone != nil || err != nil || unix.ClockGettime(unix.CLOCK_BOOTTIME, &uptime) != nil {
		return true
	}
	age := time.Duration(uptime.Nano()) - time.Duration(started.StartTicks+1)*tick
	return wait.FileAge(info.ModTime()) < age
}
