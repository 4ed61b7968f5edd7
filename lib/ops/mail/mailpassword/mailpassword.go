// Package mailpassword is the HTTPS service at which webmail changes a user's password, as the httpapi driver of
// Roundcube's password plugin asks for it.
//
// Only the cluster's servers can connect, and the current password is the only credential. Dovecot checks that, so
// guessing is throttled as for any login. The service writes the state, and iwx-queued does the rest.
package mailpassword

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/mail/guard"
	"iwx/lib/mail/mailserver"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// requestLimit is the time for one change.
const requestLimit = 25 * time.Second

// Service changes passwords. On a standby, it waits for the quorum IP to arrive.
type Service struct {
	host.Paths
	Log *slog.Logger
}

// with calls do with the state, which is open no longer than that: a takeover replaces it.
func (s *Service) with(ctx context.Context, do func(*local.Server) error) error {
	store, err := state.OpenAt(ctx, s.Paths)
	if err != nil {
		return err
	}
	defer store.Close()
	id, err := store.Identity(ctx)
	if err != nil {
		return err
	}
	return do(&local.Server{Paths: s.Paths, Store: store, Identity: id})
}

// Run serves until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	var at netip.AddrPort
	err := s.with(ctx, func(server *local.Server) error {
		at = netip.AddrPortFrom(server.Identity.Manager.Addr(), mail.PasswordPort)
		return nil
	})
	if err != nil {
		return daemon.StartError(err)
	}
	l, err := (&net.ListenConfig{Control: sockets.FreeBind()}).Listen(ctx, "tcp", at.String())
	if err != nil {
		return err
	}
	daemon.Ready()
	mux := http.NewServeMux()
	mux.HandleFunc("POST /password", s.serve)
	certificate := mailserver.PlacesAt(s.Root).Certificate("")
	server := &http.Server{
		Handler: panics.Handler(s.Log, http.MaxBytesHandler(mux, 8<<10)), ErrorLog: panics.ErrorLog(s.Log),
		ReadTimeout: 10 * time.Second, MaxHeaderBytes: 8 << 10,
		TLSConfig: &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			pair, err := tls.LoadX509KeyPair(certificate, certificate)
			return &pair, err
		}},
	}
	gate := sockets.Gate{Listener: l, Admits: func(conn net.Conn) bool { return s.isServer(ctx, sockets.Peer(conn)) }}
	return sockets.ServeHTTP(ctx, server, func() error { return server.ServeTLS(gate, "", "") })
}

// isServer reports whether an address is that of the manager or a node.
func (s *Service) isServer(ctx context.Context, peer netip.Addr) (is bool) {
	err := s.with(ctx, func(server *local.Server) error {
		nodes, err := server.Store.Members(ctx)
		is = peer == server.Identity.Manager.Addr() || peer == server.Identity.Address ||
			slices.ContainsFunc(nodes, func(n cluster.Node) bool { return n.Address == peer })
		return err
	})
	if err != nil {
		s.Log.Error("cannot read the list of nodes", "error", err)
	}
	return is
}

// errWrong does not tell whether the account exists.
var errWrong = errors.New("wrong user name or password")

func (s *Service) serve(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), requestLimit)
	defer cancel()
	account, err := mail.Parse(r.PostFormValue("user"))
	if err == nil {
		ctx = state.WithAuthor(ctx, func() (string, string) { return account, "iwx-mail password-service" })
		err = s.with(ctx, func(server *local.Server) error {
			return s.change(ctx, server, account, r.PostFormValue("curpass"), r.PostFormValue("newpass"), r.FormValue("client"))
		})
	}
	switch {
	case err == nil:
		s.Log.Info("changed a password", "account", account, "from", r.RemoteAddr)
		fmt.Fprintln(w, "ok")
	case errors.Is(err, errWrong):
		s.Log.Info("refused a wrong password", "account", account, "from", r.RemoteAddr)
		http.Error(w, err.Error(), http.StatusForbidden)
	case fault.CodeOf(err) == fault.Usage:
		http.Error(w, err.Error(), http.StatusBadRequest)
	default:
		s.Log.Error("cannot change a password", "account", account, "error", err)
		http.Error(w, "the password is unchanged; try again later", http.StatusServiceUnavailable)
	}
}

// change sets a new password if the current one is right. It fails only if nothing has changed. client is the value
// of guard.WebmailField, or "".
func (s *Service) change(ctx context.Context, server *local.Server, account, current, next, client string) error {
	if err := errors.Join(server.CheckManager("passwords can only be changed on the manager"), server.CheckFence(ctx)); err != nil {
		return err
	}
	before, err := server.Store.MailAddress(ctx, account)
	if err != nil {
		return err
	}
	if err := login(ctx, server.Identity.Manager.Addr(), account, current, client); err != nil {
		return err
	}
	hash, err := mail.Hash(ctx, next)
	if err != nil {
		return err
	}
	err = server.Store.ChangeMailAddress(ctx, account, func(a *mail.Address) (*mail.Address, error) {
		if a == nil || before == nil || a.IsAlias() || a.Suspended || a.Hash != before.Hash { // the administrator was faster
			return nil, errWrong
		}
		a.Hash = hash
		return a, nil
	})
	if err != nil {
		return err
	}
	server.Poke()

	// Webmail logs in again as soon as it has the answer.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestLimit)
	defer cancel()
	err = wait.Until(ctx, wait.Every(100*time.Millisecond), func() (bool, error) {
		text, err := atomicfile.ReadText(mailserver.PlacesAt(s.Root).Accounts())
		return strings.Contains(text, hash), err
	})
	if err == nil {
		err = mailserver.Kick(ctx, s.Root, account)
	}
	if err != nil {
		s.Log.Warn("cannot close the connections that used the old password", "account", account, "error", err)
	}
	return nil
}

// login logs in to this server's Dovecot, and returns errWrong if that refuses.
func login(ctx context.Context, at netip.Addr, account, password, client string) error {
	if password == "" || strings.ContainsRune(password, 0) {
		return errWrong
	}
	dialer := tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}} // the address is this server's own
	conn, err := dialer.DialContext(ctx, "tcp", netip.AddrPortFrom(at, 993).String())
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if client != "" {
		fmt.Fprintf(conn, "i ID (%q %+.120q)\r\n", guard.WebmailField, client)
	}
	fmt.Fprintf(conn, "a AUTHENTICATE PLAIN %s\r\n", base64.StdEncoding.EncodeToString([]byte("\x00"+account+"\x00"+password)))
	for lines := bufio.NewScanner(conn); lines.Scan(); {
		switch answer, tagged := strings.CutPrefix(lines.Text(), "a "); {
		case !tagged:
		case strings.HasPrefix(answer, "OK"):
			return nil
		case strings.Contains(answer, "[UNAVAILABLE]"):
			return fmt.Errorf("dovecot: %s", answer)
		default:
			return errWrong
		}
	}
	return errors.New("dovecot closed the connection")
}
