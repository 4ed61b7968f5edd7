package harness

import (
	"bufio"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
	godbus "github.com/godbus/dbus/v5"
	"golang.org/x/sys/unix"
)

// lateSystemd stands in for an overloaded systemd on the servers of slow-systemd.txtar, which have files, processes
// and a network of their own:
//
//	late-systemd LATE               as PID 1, starts units, and answers each call after that time
//	late-systemd systemctl ARGS...  is their systemctl(1), as far as iwx uses it
//
// LATE stands for a minute: a caller that would not wait that long gets the error that systemctl has then.
func lateSystemd() {
	if os.Args[1] != "systemctl" {
		fmt.Fprintln(os.Stderr, serveInit(os.Args[1]))
		os.Exit(1)
	}
	args := slices.DeleteFunc(os.Args[2:], func(arg string) bool { return arg == "--" || arg == "--no-ask-password" })
	patience, _ := strconv.Atoi(os.Getenv("SYSTEMD_BUS_TIMEOUT"))
	conn, err := net.Dial("unix", initSocket)
	if patience < 60 {
		//lint:ignore ST1005 These are the words of systemctl.
		err = errors.New("Connection timed out")
	}
	var answer initAnswer
	if err == nil {
		err = errors.Join(json.NewEncoder(conn).Encode(args), json.NewDecoder(conn).Decode(&answer))
	}
	if err != nil {
		fmt.Fprintf(os.Stderr, "Failed to %s: %v\n", strings.Join(args, " "), err)
		os.Exit(1)
	}
	if answer.Text != "" {
		fmt.Println(answer.Text)
	}
	if answer.Error != "" {
		fmt.Fprintln(os.Stderr, answer.Error)
		os.Exit(1)
	}
	os.Exit(0)
}

// initSocket is where PID 1 answers systemctl.
const initSocket = "/run/systemd/late"

type initAnswer struct{ Text, Error string }

// initSystem is PID 1. It has the units that run, by name.
type initSystem struct {
	late  time.Duration
	mu    sync.Mutex
	units map[string]*initUnit
}

type initUnit struct {
	cmd     *exec.Cmd     // nil for a unit without a process, such as a timer
	ended   chan struct{} // closed when the process has ended
	stopped bool
}

func serveInit(late string) error {
	s := &initSystem{units: map[string]*initUnit{}}
	var err error
	if s.late, err = time.ParseDuration(late); err != nil {
		return err
	}
	if err := os.MkdirAll("/run/systemd/system", 0o755); err != nil { // sd_booted(3)
		return err
	}
	bus, err := net.Listen("unix", "/run/systemd/private")
	if err != nil {
		return err
	}
	calls, err := net.Listen("unix", initSocket)
	if err != nil {
		return err
	}
	go accept(bus, s.serveBus)
	return accept(calls, func(conn net.Conn) {
		defer conn.Close()
		var args []string
		if json.NewDecoder(conn).Decode(&args) != nil {
			return
		}
		time.Sleep(s.late)
		answer := s.systemctl(args)
		fmt.Fprintf(os.Stderr, "systemctl %s: %s%s\n", strings.Join(args, " "), answer.Text, answer.Error)
		_ = json.NewEncoder(conn).Encode(answer)
	})
}

func accept(l net.Listener, serve func(net.Conn)) error {
	for {
		conn, err := l.Accept()
		if err != nil {
			return err
		}
		go serve(conn)
	}
}

// systemctl does what systemctl was called for.
func (s *initSystem) systemctl(args []string) (answer initAnswer) {
	verb := args[0]
	if verb == "enable" && slices.Contains(args, "--now") {
		verb = "start"
	}
	for _, name := range args[1:] {
		if strings.HasPrefix(name, "--") {
			continue
		}
		if !strings.Contains(name, ".") {
			name += ".service"
		}
		var err error
		if verb == "stop" || strings.HasSuffix(verb, "restart") {
			s.stop(name)
		}
		if verb == "start" || strings.HasSuffix(verb, "restart") {
			err = s.start(name)
		}
		active, pid := "inactive", 0
		s.mu.Lock()
		if u := s.units[name]; u != nil {
			active = "active"
			if u.cmd != nil {
				pid = u.cmd.Process.Pid
			}
		}
		s.mu.Unlock()
		switch {
		case verb == "reload" && pid != 0:
			err = exec.Command("sh", "-c", strings.ReplaceAll(readUnit(name)["ExecReload"], "$MAINPID", strconv.Itoa(pid))).Run()
		case slices.Contains(args, "--property=MainPID"):
			answer.Text = strconv.Itoa(pid)
		case verb == "show":
			answer.Text += active + "\n"
		case verb == "is-active" && active != "active":
			err = errors.New(active)
		}
		if err != nil {
			answer.Error = fmt.Sprintf("Job for %s failed: %v", name, err)
		}
	}
	return answer
}

// readUnit returns the settings of a unit, the last of each name.
func readUnit(name string) map[string]string {
	settings := map[string]string{}
	for _, dir := range []string{"/usr/lib/systemd/system", "/etc/systemd/system"} {
		text, _ := os.ReadFile(filepath.Join(dir, name))
		for line := range strings.Lines(string(text)) {
			if key, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok {
				settings[key] = value
			}
		}
	}
	return settings
}

// start starts a unit unless it runs, and returns when it is ready.
func (s *initSystem) start(name string) error {
	settings := readUnit(name)
	s.mu.Lock()
	there := s.units[name] != nil
	if !there && !strings.HasSuffix(name, ".service") && settings["ExecStart"] == "" { // A script can give a socket a program.
		s.units[name], there = &initUnit{}, true
	}
	s.mu.Unlock()
	switch {
	case there:
		return nil
	case settings["ExecStart"] == "":
		return errors.New("there is no such unit")
	case settings["RuntimeDirectory"] != "":
		if err := os.MkdirAll("/run/"+settings["RuntimeDirectory"], 0o755); err != nil {
			return err
		}
	}

	// The process says that it is ready, sd_notify(3).
	socket := "/run/systemd/notify-" + rand.Text() // At a restart, the previous one may still be open.
	notify, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		return err
	}
	if err := os.Chmod(socket, 0o777); err != nil {
		return err
	}
	ready := make(chan struct{}, 1)
	go func() {
		message := make([]byte, 4096)
		for {
			n, err := notify.Read(message)
			if err != nil {
				return
			}
			if strings.Contains(string(message[:n]), "READY=1") {
				select {
				case ready <- struct{}{}:
				default:
				}
			}
		}
	}()

	u, err := s.run(name, []string{"sh", "-c", "exec " + settings["ExecStart"]}, settings["User"], "NOTIFY_SOCKET="+socket)
	if err != nil {
		return err
	}
	go func() {
		<-u.ended
		notify.Close()
		os.Remove(socket)
		s.mu.Lock()
		stopped := u.stopped
		s.mu.Unlock()
		if !stopped && settings["Restart"] == "always" {
			time.Sleep(time.Second)
			_ = s.start(name)
		}
	}()
	if settings["Type"] != "notify" {
		return nil
	}
	select {
	case <-ready:
		return nil
	case <-u.ended:
		return errors.New("it ended")
	}
}

// run starts the process of a unit.
func (s *initSystem) run(name string, argv []string, account string, env ...string) (*initUnit, error) {
	u := &initUnit{cmd: exec.Command(argv[0], argv[1:]...), ended: make(chan struct{})}
	u.cmd.Env = append(os.Environ(), env...)
	u.cmd.Stdout, u.cmd.Stderr = os.Stderr, os.Stderr
	u.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if account != "" {
		as, err := user.Lookup(account)
		if err != nil {
			return nil, err
		}
		uid, err := strconv.ParseUint(as.Uid, 10, 32)
		if err != nil {
			return nil, err
		}
		u.cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(uid), Gid: uint32(uid)}
		settings := readUnit(name)
		if settings["AmbientCapabilities"] == "CAP_NET_RAW" {
			u.cmd.SysProcAttr.AmbientCaps = []uintptr{unix.CAP_NET_RAW}
		}
		if dir := settings["RuntimeDirectory"]; dir != "" {
			if err := os.Chown("/run/"+dir, int(uid), int(uid)); err != nil {
				return nil, err
			}
		}
	}
	if err := u.cmd.Start(); err != nil {
		return nil, err
	}
	s.mu.Lock()
	s.units[name] = u
	s.mu.Unlock()
	go func() {
		_ = u.cmd.Wait()
		s.mu.Lock()
		delete(s.units, name)
		s.mu.Unlock()
		close(u.ended)
	}()
	return u, nil
}

// stop stops a unit, and returns when it has ended.
func (s *initSystem) stop(name string) {
	s.mu.Lock()
	u := s.units[name]
	if u != nil && u.cmd == nil {
		delete(s.units, name)
		u = nil
	}
	if u != nil {
		u.stopped = true
	}
	s.mu.Unlock()
	if u != nil {
		_ = u.cmd.Process.Signal(syscall.SIGTERM)
		<-u.ended
	}
}

// serveBus answers on a connection as systemd does, without a bus. Both ends of a connection of godbus are clients, so
// each gets an authentication of its own.
func (s *initSystem) serveBus(client net.Conn) {
	defer client.Close()
	calls, err := authenticate(client)
	if err != nil {
		return
	}
	ours, theirs := net.Pipe()
	go func() {
		defer client.Close()
		defer theirs.Close()
		if answers, err := authenticate(theirs); err == nil {
			go func() { _, _ = io.Copy(theirs, calls); theirs.Close() }()
			_, _ = io.Copy(client, answers)
		}
	}()
	conn, err := godbus.NewConn(ours)
	if err != nil {
		return
	}
	defer conn.Close()
	err = errors.Join(
		conn.Export(initManager{s}, "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager"),
		conn.Export(managerProperties{}, "/org/freedesktop/systemd1", "org.freedesktop.DBus.Properties"),
		conn.ExportSubtree(initProperties{s}, "/org/freedesktop/systemd1/unit", "org.freedesktop.DBus.Properties"),
		conn.Auth([]godbus.Auth{godbus.AuthExternal("0")}))
	if err == nil {
		<-conn.Context().Done()
	}
}

// authenticate is the server's part of the authentication in the D-Bus specification.
func authenticate(conn io.ReadWriter) (*bufio.Reader, error) {
	r := bufio.NewReader(conn)
	for {
		line, err := r.ReadString('\n')
		if err != nil {
			return nil, err
		}
		reply := "REJECTED EXTERNAL"
		switch line = strings.Trim(line, "\x00\r\n"); {
		case line == "BEGIN":
			return r, nil
		case line == "NEGOTIATE_UNIX_FD":
			reply = "AGREE_UNIX_FD"
		case strings.HasPrefix(line, "AUTH EXTERNAL"):
			reply = "OK 0123456789abcdef0123456789abcdef"
		}
		if _, err := io.WriteString(conn, reply+"\r\n"); err != nil {
			return nil, err
		}
	}
}

// initManager is org.freedesktop.systemd1.Manager, as far as iwx uses it.
type initManager struct{ s *initSystem }

type initProperty struct {
	Name  string
	Value godbus.Variant
}

// StartTransientUnit is late, as the calls of systemctl are.
func (m initManager) StartTransientUnit(name, _ string, properties []initProperty, _ []struct {
	Name       string
	Properties []initProperty
}) (godbus.ObjectPath, *godbus.Error) {
	time.Sleep(m.s.late)
	m.s.mu.Lock()
	there := m.s.units[name] != nil
	m.s.mu.Unlock()
	if there {
		return "", godbus.NewError("org.freedesktop.systemd1.UnitExists", nil)
	}
	for _, p := range properties {
		if p.Name != "ExecStart" {
			continue
		}
		argv := p.Value.Value().([][]any)[0][1].([]string)
		if _, err := m.s.run(name, argv, ""); err != nil {
			return "", godbus.MakeFailedError(err)
		}
	}
	return "/org/freedesktop/systemd1/job/1", nil
}

func (m initManager) ResetFailedUnit(string) *godbus.Error { return nil }

func (m initManager) ListUnitsByNames(names []string) (list []dbus.UnitStatus, _ *godbus.Error) {
	m.s.mu.Lock()
	defer m.s.mu.Unlock()
	for _, name := range names {
		status := dbus.UnitStatus{Name: name, LoadState: "loaded", ActiveState: "inactive", SubState: "dead", Path: "/", JobPath: "/"}
		if m.s.units[name] != nil {
			status.ActiveState, status.SubState = "active", "running"
		}
		list = append(list, status)
	}
	return list, nil
}

// managerProperties has the only property of the manager that iwx reads, SystemState.
type managerProperties struct{}

func (managerProperties) Get(_, _ string) (godbus.Variant, *godbus.Error) {
	return godbus.MakeVariant("running"), nil
}

// initProperties are the properties of all units.
type initProperties struct{ s *initSystem }

func (p initProperties) Get(m godbus.Message, _, property string) (godbus.Variant, *godbus.Error) {
	if property == "Job" {
		none := struct {
			ID   uint32
			Path godbus.ObjectPath
		}{0, "/"}
		return godbus.MakeVariant(none), nil
	}
	path, _ := m.Headers[godbus.FieldPath].Value().(godbus.ObjectPath)
	p.s.mu.Lock()
	defer p.s.mu.Unlock()
	for name := range p.s.units {
		if dbus.PathBusEscape(name) == filepath.Base(string(path)) {
			return godbus.MakeVariant("active"), nil
		}
	}
	return godbus.MakeVariant("inactive"), nil
}
