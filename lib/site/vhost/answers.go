package vhost

import (
	"bufio"
	"context"
	"crypto/sha1"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/fcgi"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/site/sandbox"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
)

// Rehearsal is a web server beside the running one, with the same configuration and a few differences.
// Nothing that it reads or writes differently is seen by another process: it has a network and mounts of its
// own.
type Rehearsal struct {
	Changes   []Change          // virtual hosts, and the files that they replace
	Hidden    []string          // other files of the configuration that it does not read
	Shown     map[string]string // files and directories that it finds at other paths: the source of each path
	Parent    string            // directory of the sites, if Apache reads them through a mount where that is possible
	Sockets   []string          // of PHP-FPM, as UNIX sockets or HOST:PORT; the rehearsal answers there itself
	Shared    []netip.AddrPort  // addresses that the virtual hosts of the changes name too
	Questions []Question
}

// Question is a request of a visitor, who has a public address.
type Question struct {
	At   netip.Addr // where it is sent; if it is not valid, to any address of the server
	Host string
	Path string // escaped
	TLS  bool
	User bool // with the password of Passwords, and else with a wrong one
}

// Answer is the response to a visitor.
type Answer struct {
	Status   int // 0 if the server closes the connection
	Location string
	Text     string // the beginning of the page
}

// Program returns the text of a program for a rehearsal, whose output is its name. The rehearsal does not
// run PHP-FPM: programs of a site may change its data.
func Program(name string) string { return fmt.Sprintf("<?php echo %q;\n", name) }

// Passwords returns the text of a file of passwords for a rehearsal.
func Passwords() string {
	sum := sha1.Sum([]byte(password))
	return "iwx:{SHA}" + base64.StdEncoding.EncodeToString(sum[:]) + "\n"
}

const (
	visitor  = "198.51.100.77" // a public address: TEST-NET-2 of RFC 5737
	password = "rehearsal"
)

// Rehearse starts a second web server with the changes of r, sends it r.Questions, and returns the answers
// in the same order. That server runs in new network and mount namespaces, so the real one is not affected.
// Rehearse needs root, with the right to make namespaces.
func (s *Server) Rehearse(ctx context.Context, r *Rehearsal) (answers []Answer, err error) {
	const limit = 2 * time.Minute // a request takes about a millisecond
	ctx, cancel := fault.WithTimeout(ctx, limit, "asking "+s.Name)
	defer cancel()
	scratch, err := os.MkdirTemp("", "iwx-rehearsal-*")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(scratch)
	if err := os.Chmod(scratch, 0o711); err != nil {
		return nil, err
	}
	err = sandbox.OnOwnThread(func() error {
		if err := unshareNetwork(); err != nil {
			return err
		}
		if err := unshareMounts(); err != nil {
			return err
		}
		answers, err = s.rehearseInNamespaces(ctx, scratch, r)
		return err
	})
	return answers, err
}

// rehearseInNamespaces does the work of Rehearse. It must run on the thread that is in the new namespaces, so that no
// other process sees its mounts and sockets. scratch is an empty directory.
func (s *Server) rehearseInNamespaces(ctx context.Context, scratch string, r *Rehearsal) ([]Answer, error) {
	mounted := r.Parent != "" && s.mountable(ctx)
	config, err := s.rehearsalConfig(scratch, r, mounted)
	if err != nil {
		return nil, err
	}
	if err := s.mountForRehearsal(r, mounted); err != nil {
		return nil, err
	}

	// Answer in place of PHP-FPM, start the server, and ask.
	for i, socket := range r.Sockets {
		l, err := listenAsPHP(ctx, socket, filepath.Join(scratch, fmt.Sprint(i, ".sock")))
		if err != nil {
			return nil, err
		}
		defer l.Close()
		go panics.Catch(func() error { return fcgi.Serve(l, r) })
	}
	addr, stop, err := s.serve(ctx, scratch, config)
	if err != nil {
		return nil, err
	}
	defer stop()
	answers := make([]Answer, len(r.Questions))
	for i := range r.Questions {
		if answers[i], err = r.Questions[i].ask(ctx, addr); err != nil {
			return nil, err
		}
	}
	return answers, nil
}

// rehearsalConfig writes a copy of the server's configuration with the virtual hosts of r.Changes to
// scratch, and returns its path. It hides the files that the server should not read, if need be by mounting
// an empty file over them. mounted is true if Apache reads the sites through a mount.
func (s *Server) rehearsalConfig(scratch string, r *Rehearsal, mounted bool) (config string, err error) {
	unlinked, hidden, err := s.howToHide(r.Hidden)
	if err != nil {
		return "", err
	}
	texts := map[string]string{}
	for name := range unlinked {
		texts[name] = "" // Their names stay: Apache refuses an Include that matches no file.
	}
	for _, c := range r.Changes {
		text := s.WithAddresses(WithRoot(s.Root, c.Text), r.Shared)
		if mounted {
			text = throughMount(text, r.Parent)
		}
		texts[filepath.Base(s.File(c.Domain))] = text
		for _, file := range c.Replaced {
			hidden = append(hidden, file.From)
		}
	}
	if config, err = s.copyConfig(scratch, texts, func(string) bool { return true }); err != nil {
		return "", err
	}
	empty := filepath.Join(scratch, "empty")
	if err := os.WriteFile(empty, nil, 0o644); err != nil {
		return "", err
	}
	for _, file := range hidden {
		if err := bind(empty, file); err != nil {
			return "", err
		}
	}
	return config, nil
}

// howToHide divides files that a rehearsal should not read. Most are in the directory of virtual hosts, and its copy
// can have empty files with their names: thousands of mounts take seconds. A mount has to replace the others, and those
// that the main file may include by name.
func (s *Server) howToHide(files []string) (names map[string]bool, replaced []string, err error) {
	main, err := atomicfile.ReadText(s.belowRoot(s.config))
	names = map[string]bool{}
	for _, file := range files {
		if name := filepath.Base(file); filepath.Dir(file) == s.belowRoot(s.sites) && !strings.Contains(main, "/"+name) {
			names[name] = true
		} else {
			replaced = append(replaced, file)
		}
	}
	return names, replaced, err
}

// mountForRehearsal makes the mounts of a rehearsal: empty /run and /var/log, so that the second server has
// its own sockets and logs, and the paths of r.Shown. If mounted is true, it also mounts the sites without
// symbolic links, as MountSites does.
func (s *Server) mountForRehearsal(r *Rehearsal, mounted bool) error {
	for _, dir := range []string{"/run", "/var/log"} {
		if err := hideFiles(s.belowRoot(dir)); err != nil {
			return err
		}
	}
	for target, source := range r.Shown {
		if err := bind(source, target); err != nil {
			return err
		}
	}
	if !mounted {
		return nil
	}
	return mountWithoutLinks(r.Parent)
}

// unshareMounts moves this thread to a new mount namespace, whose mounts no other one sees.
func unshareMounts() error {
	err := unix.Unshare(unix.CLONE_NEWNS)
	if err == nil {
		err = unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
	}
	return fault.Wrap(err, "mount namespace")
}

// mountWithoutLinks mounts a directory of sites below MountRoot with nosymfollow, as MountSites does.
func mountWithoutLinks(dir string) error {
	mountPoint := MountRoot + dir
	if err := os.MkdirAll(mountPoint, 0o755); err != nil {
		return err
	}
	if err := bind(dir, mountPoint); err != nil {
		return err
	}
	return fault.Wrap(unix.Mount("", mountPoint, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_NOSYMFOLLOW, ""), "mount %s", mountPoint)
}

// bind shows a file or directory at another path.
func bind(source, target string) error {
	return fault.Wrap(unix.Mount(source, target, "", unix.MS_BIND, ""), "mount %s", target)
}

// hideFiles hides all files below dir by mounting a tmpfs over it. It makes dir and two levels of its
// subdirectories again, with their owners and modes, since servers expect them. It does nothing if dir does
// not exist.
func hideFiles(dir string) error {
	type directory struct {
		path string
		st   unix.Stat_t
	}
	var dirs []directory
	for _, pattern := range []string{"", "*", "*/*"} {
		paths, _ := filepath.Glob(filepath.Join(dir, pattern))
		for _, path := range paths {
			d := directory{path: path}
			if unix.Lstat(path, &d.st) == nil && d.st.Mode&unix.S_IFMT == unix.S_IFDIR {
				dirs = append(dirs, d)
			}
		}
	}
	if dirs == nil {
		return nil
	}
	if err := unix.Mount("iwx", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, ""); err != nil {
		return fmt.Errorf("mount %s: %w", dir, err)
	}
	for _, d := range dirs {
		if err := os.MkdirAll(d.path, 0o755); err != nil {
			return err
		}
		if err := errors.Join(os.Chown(d.path, int(d.st.Uid), int(d.st.Gid)), os.Chmod(d.path, fs.FileMode(d.st.Mode&0o777))); err != nil {
			return err
		}
	}
	return nil
}

// listenAsPHP listens at the address of a PHP-FPM, HOST:PORT or the path of a socket, so that a rehearsal can
// answer in its place. If the path exists, as that of a real PHP-FPM outside of /run does, it listens at
// newPath and mounts that over it.
func listenAsPHP(ctx context.Context, socket, newPath string) (net.Listener, error) {
	if !filepath.IsAbs(socket) {
		return (&net.ListenConfig{}).Listen(ctx, "tcp", socket)
	}
	path := socket
	if _, err := os.Lstat(socket); err == nil {
		path = newPath
	} else if err := os.MkdirAll(filepath.Dir(socket), 0o755); err != nil {
		return nil, err
	}
	l, err := (&net.ListenConfig{}).Listen(ctx, "unix", path)
	if err == nil {
		err = os.Chmod(path, 0o666)
	}
	if err == nil && path != socket {
		err = bind(path, socket)
	}
	return l, err
}

// ServeHTTP answers a FastCGI request in place of PHP-FPM, without running PHP. It finds the requested
// script among the files of r.Shown, and answers with the quoted name that Program has written there, or
// with 404.
func (r *Rehearsal) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	script := fcgi.ProcessEnv(request)["SCRIPT_FILENAME"]
	if _, rest, is := strings.Cut(script, "://"); is { // "proxy:fcgi://localhost/var/www/index.php"
		_, path, _ := strings.Cut(rest, "/")
		script = "/" + path
	}
	script = filepath.Clean(script)
	for shown, source := range r.Shown {
		rel, inside := strings.CutPrefix(script, shown+"/")
		// Shorten the path until it names a file: the rest is PATH_INFO, as in /index.php/a/b.
		for path := filepath.Join(source, rel); inside && len(path) > len(source); path = filepath.Dir(path) {
			text, err := os.ReadFile(path)
			if err != nil {
				continue
			}
			if parts := strings.Split(string(text), `"`); len(parts) == 3 {
				io.WriteString(w, parts[1])
			}
			return
		}
	}
	http.Error(w, "File not found.", http.StatusNotFound)
}

// ask sends the request to the web server of a rehearsal at addr, from the public address of a visitor. It
// must run on the thread that is in the network namespace. If the server closes the connection without an
// answer, ask returns the zero Answer and no error.
func (q *Question) ask(ctx context.Context, addr netip.AddrPort) (a Answer, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	dialer := net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(netip.MustParseAddrPort(visitor + ":0"))}
	if q.At.IsValid() {
		addr = netip.AddrPortFrom(q.At, addr.Port())
	}
	if q.TLS {
		addr = netip.AddrPortFrom(addr.Addr(), 443)
	}
	conn, err := dialer.DialContext(ctx, "tcp", addr.String())
	if err != nil {
		return a, err
	}
	defer conn.Close()
	until, _ := ctx.Deadline()
	if err := conn.SetDeadline(until); err != nil {
		return a, err
	}
	if q.TLS {
		conn = tls.Client(conn, &tls.Config{ServerName: q.Host, InsecureSkipVerify: true}) // the certificates are compared elsewhere
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+q.Host+q.Path, nil)
	if err != nil {
		return a, err
	}
	request.Close = true
	request.SetBasicAuth("iwx", "wrong") // without any, the file of passwords would not be read
	if q.User {
		request.SetBasicAuth("iwx", password)
	}
	if err := request.Write(conn); err != nil {
		return a, nil
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), request)
	if err != nil {
		return a, nil // status 444 of nginx
	}
	defer response.Body.Close()
	const maxBytes = 1 << 10
	text, _ := io.ReadAll(io.LimitReader(response.Body, maxBytes))
	return Answer{Status: response.StatusCode, Location: response.Header.Get("Location"), Text: string(text)}, nil
}
