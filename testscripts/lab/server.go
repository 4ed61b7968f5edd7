package main

import (
	"bytes"
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"iwx/lib/sys/process"

	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/unix"
)

// host is a server that a script can use.
type host struct {
	name  string
	last  int   // last byte of its address on both networks
	extra []int // further addresses on the cluster's network
}

// quorum is the last byte of the quorum IP.
const quorum = 10

// hosts returns all possible servers. The manager starts with the quorum IP; a script that moves it
// to spare does so with ip(8).
func hosts() []host {
	return []host{
		{name: "manager", last: 1, extra: []int{quorum}},
		{name: "spare", last: 2},
		{name: "db", last: 3},
		{name: "web1", last: 11},
		{name: "web2", last: 12},
		{name: "web3", last: 13},
	}
}

func (h host) address() string { return fmt.Sprintf("%s%d", clusterNet, h.last) }
func (h host) seat() string    { return fmt.Sprintf("%s%d", seatNet, h.last) }

// addresses returns the addresses on the cluster's network, in the format for the kernel's command
// line.
func (h host) addresses() string {
	list := []string{h.address() + "/24"}
	for _, last := range h.extra {
		list = append(list, fmt.Sprintf("%s%d/24", clusterNet, last))
	}
	return strings.Join(list, ",")
}

// Server is a server in a lab: a kernel in user mode on a copy-on-write file over the image, and a
// connection to it. Its methods can be called from several goroutines.
type Server struct {
	host
	lab *Lab

	mu     sync.Mutex
	power  bool          // a kernel that asked for a reboot is started again
	kernel *exec.Cmd     // nil while it is off
	off    chan struct{} // closed when the kernel has ended
	login  *ssh.Client   // the connection that all commands share; nil without one
}

// file returns the path of a file of this server in the lab's directory.
func (s *Server) file(kind string) string { return filepath.Join(s.lab.dir, s.name+"."+kind) }

// Renew restores the first disk of a server that is off.
func (s *Server) Renew(ctx context.Context) error {
	if s.lab.seed == "" {
		os.Remove(s.file("cow"))
		return nil
	}
	return command(ctx, "cp", "--sparse=always", s.lab.seed, s.file("cow"))
}

// On starts the server, and waits until systemd has started everything. If the server is on
// already, it only waits.
func (s *Server) On(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 4*time.Minute)
	defer cancel()
	s.mu.Lock()
	s.power = true
	err := s.start(ctx)
	s.mu.Unlock()
	if err != nil {
		return err
	}
	return s.ready(ctx)
}

// start starts the kernel, if none runs. The caller holds the lock.
func (s *Server) start(ctx context.Context) error {
	if s.kernel != nil {
		return nil
	}
	for tap, bridge := range map[string]string{s.name: "cluster", s.name + "-s": "seat"} {
		if err := s.lab.net.Tap(ctx, tap, bridge); err != nil {
			return err
		}
	}
	os.Remove(s.file("mux")) // of a connection to the former kernel, if any
	console, err := os.OpenFile(s.file("console"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer console.Close()
	cmd := exec.Command("ip", append([]string{"netns", "exec", s.lab.net.Name, "taskset", "--cpu-list", strconv.Itoa(s.cpu()), "linux.uml"}, s.kernelArgs()...)...)
	cmd.Stdout, cmd.Stderr, cmd.Dir = console, console, s.lab.dir
	cmd.Env = append(os.Environ(), "TMPDIR="+memoryDir())
	// Use a session of its own, which a power cut ends.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	s.kernel, s.off = cmd, make(chan struct{})
	go s.watch(context.WithoutCancel(ctx), cmd, s.off)
	return nil
}

// cpu returns the processor of the server. Its kernel and its processes never run at the same time;
// on two processors, each system call would wake the other one. Of two processors, the manager and web1 get
// different ones, and so do web1 and web2, unless a server is to be alone on the first.
func (s *Server) cpu() int {
	turn, count := s.last+s.last/10+s.lab.shift, runtime.NumCPU()
	switch alone := s.lab.alone.Load(); {
	case alone == nil || count == 1:
		return turn % count
	case alone == s:
		return 0
	}
	return 1 + turn%(count-1)
}

// pin moves a running server to its processor.
func (s *Server) pin() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.kernel == nil {
		return nil
	}
	var set unix.CPUSet
	set.Set(s.cpu())
	threads, _ := process.Threads(s.kernel.Process.Pid) // first, so that new processes inherit it
	for _, p := range threads {
		unix.SchedSetaffinity(p.PID, &set)
	}
	all, err := process.List()
	for _, p := range process.Descendants(all, s.kernel.Process.Pid) {
		unix.SchedSetaffinity(p.PID, &set) // it may have ended
	}
	return err
}

// kernelArgs returns the kernel's command line. The machine-id is derived from the name, since
// copies of one image would all get the same.
func (s *Server) kernelArgs() []string {
	id := md5.Sum([]byte("iwx lab " + s.name))
	memory := "512M"
	if s.lab.system == el {
		memory = "1G" // semodule(8) needs half of it
	}
	addresses := s.addresses()
	if s.lab.system == bare {
		memory, addresses = "1G", s.address()+"/24" // it runs all services at once
	}
	if size := s.lab.memory.Load(); size != nil {
		memory = *size
	}
	return []string{
		"mem=" + memory, "root=/dev/ubda", "rw", "quiet", "con=null", "con0=null,fd:1",
		"ubd0=" + s.file("cow") + "," + filepath.Join(s.lab.image, "disk.img"),
		fmt.Sprintf("vec0:transport=tap,gro=1,ifname=%s,mac=02:00:00:00:00:%02x", s.name, s.last),
		fmt.Sprintf("vec1:transport=tap,gro=1,ifname=%s-s,mac=02:00:00:00:01:%02x", s.name, s.last),
		"hostfs=" + s.lab.share(),
		fmt.Sprintf("systemd.machine_id=%x", id), "systemd.hostname=" + s.name,
		"labip=" + addresses, "labseat=" + s.seat() + "/24",
	}
}

// memoryDir is where the memory of the servers is kept: in memory, if there is room.
func memoryDir() string {
	var fs syscall.Statfs_t
	if syscall.Statfs("/dev/shm", &fs) == nil && fs.Bavail*uint64(fs.Bsize) > 4<<30 {
		return "/dev/shm"
	}
	return os.TempDir()
}

// watch waits for the end of the kernel. If the server has asked for a reboot, it starts the kernel
// again: see image/lab-reboot.
func (s *Server) watch(ctx context.Context, kernel *exec.Cmd, off chan struct{}) {
	kernel.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.kernel = nil
	if s.login != nil {
		s.login.Close()
	}
	if s.power && s.rebooting() {
		if err := s.start(ctx); err != nil {
			fmt.Fprintf(os.Stderr, "lab: %s does not reboot: %v\n", s.name, err)
		}
	}
	close(off)
}

// rebooting reports whether the console ends with the text for a reboot.
func (s *Server) rebooting() bool {
	text, err := os.ReadFile(s.file("console"))
	return err == nil && strings.Contains(lastLines(string(text), 3), "lab: reboot")
}

// ready opens the connection and waits for systemd. If the connection is lost, for example because
// it was to the former kernel, it opens a new one.
func (s *Server) ready(ctx context.Context) error {
	for {
		if err := s.connect(ctx); err != nil {
			return fmt.Errorf("%s does not come up: %w; its console ends with:\n%s", s.name, err, s.consoleEnd())
		}
		var out bytes.Buffer
		err := s.Run(ctx, Command{Args: []string{"systemctl", "is-system-running", "--wait"}, Stdout: &out})
		switch state := strings.TrimSpace(out.String()); state {
		case "running", "degraded": // if a unit has failed, the script has to notice that
			return nil
		case "":
		default:
			return fmt.Errorf("%s is not running but %s: %v", s.name, state, err)
		}
	}
}

func (s *Server) consoleEnd() string {
	text, _ := os.ReadFile(s.file("console"))
	return lastLines(string(text), 10)
}

// connect opens the shared connection, and repeats that until the server answers.
func (s *Server) connect(ctx context.Context) error {
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for s.connection() == nil {
		login, err := s.dial(ctx)
		if err == nil {
			s.keep(login)
			continue
		}
		select {
		case <-ctx.Done():
			return errors.Join(ctx.Err(), err)
		case <-s.ended():
			return errors.New("it went off")
		case <-tick.C:
		}
	}
	return nil
}

func (s *Server) ended() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.off
}

// connection returns the present connection, or nil.
func (s *Server) connection() *ssh.Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.login
}

// keep stores the server's connection, until it is lost.
func (s *Server) keep(login *ssh.Client) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.login != nil || s.kernel == nil {
		login.Close()
		return
	}
	s.login = login
	go func() {
		login.Wait()
		s.mu.Lock()
		defer s.mu.Unlock()
		s.login = nil
	}()
}

// Run runs a command on the server.
func (s *Server) Run(ctx context.Context, c Command) error { return s.lab.reach(ctx, s, c) }

// Do runs a program on the server; the error has its output.
func (s *Server) Do(ctx context.Context, stdin []byte, args ...string) ([]byte, error) {
	var out, errs bytes.Buffer
	if err := s.Run(ctx, Command{Args: args, Stdin: bytes.NewReader(stdin), Stdout: &out, Stderr: &errs}); err != nil {
		return nil, fmt.Errorf("on %s: %s: %w\n%s%s", s.name, strings.Join(args, " "), err, out.Bytes(), errs.Bytes())
	}
	return out.Bytes(), nil
}

// Cut cuts the power: data that the server has not synced is lost. It returns when all of its
// processes have ended. If the server is off, nothing happens.
func (s *Server) Cut() {
	s.mu.Lock()
	s.power = false
	kernel, off := s.kernel, s.off
	s.mu.Unlock()
	if kernel == nil {
		return
	}
	syscall.Kill(-kernel.Process.Pid, syscall.SIGKILL)
	<-off
}

// ShutDown has systemd stop everything, and waits until the server is off.
func (s *Server) ShutDown(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	off := s.ended()
	s.Do(ctx, nil, "systemctl", "poweroff") // the connection ends with it
	return s.wait(ctx, off, "shut down")
}

// Reboot restarts the server with a clean shutdown, and waits until it is up again.
func (s *Server) Reboot(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	off := s.ended()
	s.Do(ctx, nil, "systemctl", "reboot")
	if err := s.wait(ctx, off, "reboot"); err != nil {
		return err
	}
	return s.On(ctx)
}

func (s *Server) wait(ctx context.Context, off <-chan struct{}, what string) error {
	select {
	case <-off:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%s does not %s: %w; its console ends with:\n%s", s.name, what, ctx.Err(), s.consoleEnd())
	}
}

// Link disconnects the server from the cluster's network, or connects it again, by removing its tap
// device from the bridge. The device stays up, since a user-mode kernel no longer reads from a
// device that was down. The lab can still log in.
func (s *Server) Link(ctx context.Context, up bool) error {
	if up {
		return s.lab.net.ip(ctx, "link", "set", s.name, "master", "cluster")
	}
	return s.lab.net.ip(ctx, "link", "set", s.name, "nomaster")
}

// quoteAll quotes words for a shell.
func quoteAll(words []string) []string {
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	return quoted
}
