package renewal

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/dns/bind"
	"iwx/lib/local"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/ops/sites"
	"iwx/lib/site/certorder"
	"iwx/lib/sys/command"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// agentUser is the user that iwx-acme runs as.
const agentUser = "iwx-acme"

// agent is a process iwx-acme with its standard input and output.
type agent struct {
	io.ReadCloser
	io.WriteCloser
	cmd  *exec.Cmd
	wait sync.Once // A second Wait at the same time would never return.
}

// startAgent starts iwx-acme as an unprivileged user, with pipes for its input and output. It passes on only
// the environment variables for proxies and trusted certificates. stderr gets the agent's error messages.
func startAgent(ctx context.Context, server *local.Server, stderr io.Writer) (*agent, error) {
	dir, err := host.LibexecDir()
	if err != nil {
		return nil, err
	}
	a := &agent{cmd: command.New(ctx, filepath.Join(dir, "iwx-acme"))}
	a.cmd.Dir, a.cmd.Env, a.cmd.Stderr = "/", []string{}, stderr
	for _, name := range []string{"HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy", "SSL_CERT_FILE", "SSL_CERT_DIR"} {
		if value, set := os.LookupEnv(name); set {
			a.cmd.Env = append(a.cmd.Env, name+"="+value)
		}
	}
	if !server.Sandboxed() {
		user, err := host.LookupUser(ctx, agentUser)
		if err != nil {
			return nil, fault.Hint(err, "create the user: systemd-sysusers iwx.conf")
		}
		a.cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: user.UID, Gid: user.GID}, Pdeathsig: syscall.SIGKILL}
	}
	if a.WriteCloser, err = a.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	if a.ReadCloser, err = a.cmd.StdoutPipe(); err != nil {
		return nil, err
	}
	return a, a.cmd.Start()
}

// Close ends the process.
func (a *agent) Close() error {
	err := errors.Join(a.WriteCloser.Close(), a.cmd.Process.Kill())
	a.wait.Do(func() { _ = a.cmd.Wait() }) // it was killed
	return err
}

// probe returns what is wrong with the web server at an address, "" for nothing. It fails if it
// cannot connect.
type probe func(ctx context.Context, at netip.Addr) (wrong string, err error)

// awaitServers repeats the probe try until it finds nothing wrong with any server of the cluster, nor with
// the extra servers in outside. It ignores drained web servers, and servers that cannot be reached, since they
// get no visitors; but at least one has to answer. If ctx ends, it returns the last fault, or else the error
// of ctx. program names what is probed: "web server".
func (r *renewal) awaitServers(ctx context.Context, program string, outside []cluster.Node, try probe) error {
	var wrong error
	err := wait.Until(ctx, wait.Every(200*time.Millisecond), func() (bool, error) {
		nodes, err := r.Store.Statuses(ctx)
		if err != nil {
			return false, err
		}
		drained, err := r.Store.Drained(ctx)
		if err != nil {
			return false, err
		}
		servers := []cluster.Node{{Name: r.Identity.Name, Address: r.Identity.Address}}
		for i := range nodes {
			if nodes[i].QueueState() != cluster.StateUnreachable && !(drained[nodes[i].ID] && program == "web server") {
				servers = append(servers, nodes[i])
			}
		}
		servers = append(servers, outside...)
		var connectErr error
		answered, allWell := false, true
		for i := range servers {
			problem, err := try(ctx, servers[i].Address)
			if err != nil {
				connectErr = err
				continue
			}
			answered = true
			if problem != "" && ended(ctx) == nil {
				allWell, wrong = false, fault.New(fault.Failed, "%s %s", servers[i].Name, problem)
			}
		}
		// A round that was cut short has not seen all servers. It is no success, and its failure to connect
		// does not replace an earlier fault.
		cut := ended(ctx)
		if !answered && (cut == nil || wrong == nil) {
			wrong = fault.New(fault.Failed, "no %s is responding: %w", program, connectErr)
		}
		return answered && allWell, cut
	})
	if err != nil && wrong != nil {
		return wrong
	}
	return err
}

// ended is ctx.Err, and exact at the deadline: a socket can notice that a moment before ctx does.
func ended(ctx context.Context) error {
	if deadline, has := ctx.Deadline(); has && time.Until(deadline) <= 0 {
		<-ctx.Done()
	}
	return ctx.Err()
}

const probeLimit = 3 * time.Second

// probeChallenge returns a probe that requests the file of an HTTP challenge from a server, as the authority
// will, and compares its text.
func probeChallenge(ch *certorder.Challenge) probe {
	return func(ctx context.Context, addr netip.Addr) (string, error) {
		client := http.Client{
			Timeout:       probeLimit,
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
			Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
				return (&net.Dialer{}).DialContext(ctx, network, netip.AddrPortFrom(addr, 80).String())
			}},
		}
		where := "http://" + ch.Domain + "/.well-known/acme-challenge/" + ch.Token
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, where, nil)
		if err != nil {
			return "", err
		}
		response, err := client.Do(request)
		if err != nil {
			return "", err
		}
		defer response.Body.Close()
		text, err := io.ReadAll(io.LimitReader(response.Body, 1000))
		if err != nil {
			return "", err
		}
		if response.StatusCode != http.StatusOK || strings.TrimSpace(string(text)) != ch.Text {
			return fmt.Sprintf("does not serve the ACME challenge at %s: it returned status %d", where, response.StatusCode), nil
		}
		return "", nil
	}
}

// probeCertificate checks that the server at addr presents the certificate der for a domain. It returns a
// description of the fault, or "". An error means that the server is down: it accepts connections at neither
// port 443 nor 80.
func probeCertificate(ctx context.Context, addr netip.Addr, domain string, der []byte) (wrong string, err error) {
	// Each port has the whole limit: a handshake that hangs must not use up the time for port 80.
	tcp := &net.Dialer{Timeout: probeLimit}
	dialer := tls.Dialer{NetDialer: tcp, Config: &tls.Config{ServerName: domain, InsecureSkipVerify: true}} // the certificate is compared
	conn, err := dialer.DialContext(ctx, "tcp", netip.AddrPortFrom(addr, 443).String())
	if err != nil {
		// Port 80 shows whether the server is down, or has not loaded its HTTPS configuration yet.
		if down := sockets.TryDial(ctx, "tcp", netip.AddrPortFrom(addr, 80).String(), probeLimit); down != nil {
			return "", down
		}
		return fmt.Sprintf("does not serve %s over HTTPS: %v", domain, err), nil
	}
	defer conn.Close()
	if peer := conn.(*tls.Conn).ConnectionState().PeerCertificates; len(peer) == 0 || !bytes.Equal(peer[0].Raw, der) {
		return "is not using the new certificate for " + domain, nil
	}
	return "", nil
}

// answerByDNS adds a TXT record for the site of that domain to the cluster's zones, and waits until all name servers
// have it.
func (r *renewal) answerByDNS(ctx context.Context, domain, name, text string) error {
	if err := r.Store.AddACMERecord(ctx, domain, name, text); err != nil {
		return err
	}
	if err := r.serveZones(ctx); err != nil {
		return err
	}
	names, err := dnsops.NameServer(r.Server, r.Now)
	if err != nil {
		return err
	}
	return r.awaitRecord(ctx, names, name, text)
}

// awaitRecord blocks until all name servers have a TXT record: those of the cluster that can be reached, and
// those that dns.nameservers names.
func (r *renewal) awaitRecord(ctx context.Context, names *bind.Server, name, text string) error {
	var others []cluster.Node
	for _, host := range r.Config.DNS.Names() {
		addrs, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // nobody asks a server without an address
		for _, addr := range addrs {
			others = append(others, cluster.Node{Name: host, Address: addr.Unmap()})
		}
	}
	return r.awaitServers(ctx, "name server", others, func(ctx context.Context, addr netip.Addr) (string, error) {
		has, err := names.HasText(ctx, addr, name, text)
		if err != nil || has {
			return "", err
		}
		return "does not serve the TXT record for the ACME challenge, " + name, nil
	})
}

// removeChallengeRecords removes the DNS records of a site's challenges, also those that a killed process has
// left. It works even after ctx has ended.
func (r *renewal) removeChallengeRecords(ctx context.Context, domain string) error {
	const limit = time.Minute
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	defer cancel()
	deleted, err := r.Store.DeleteACMERecords(ctx, domain)
	if err != nil || !deleted {
		return err
	}
	return r.serveZones(ctx)
}

// serveZones has BIND serve the present zones.
func (r *renewal) serveZones(ctx context.Context) error {
	lock, err := daemon.WaitLock(ctx, r.ProfileLock, sites.LockWait, "applying this server's profile")
	if err != nil {
		return err
	}
	defer lock.Close()
	_, err = dnsops.ServeZones(ctx, r.Server, r.Now)
	return err
}
