package metrics

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"iwx/lib/cluster/pki"
	"iwx/lib/local"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
)

// Limits on what clients may use.
const (
	maxConns   = 64 // open connections, in all
	maxAddress = 8  // and from one address
	maxHeader  = 8 << 10
	readWait   = 5 * time.Second
	writeWait  = 30 * time.Second
	idleWait   = 5 * time.Minute // Prometheus asks every minute by default
	minToken   = 16              // bytes
)

// endpoint answers GET /metrics, over TLS. Customers can have a shell on this server, and connect: they
// have neither the token nor a certificate.
type endpoint struct {
	tls     *tls.Config
	token   [sha256.Size]byte // hash of "Bearer TOKEN"; zero for none
	metrics http.Handler
	log     *slog.Logger
}

// newEndpoint returns the HTTPS endpoint for the metrics, with the token and the client CA that the settings
// name. It fails if they name neither.
func newEndpoint(server *local.Server, registry *prometheus.Registry, log *slog.Logger) (*endpoint, error) {
	settings, keys := server.Config.Metrics, pki.Store{Dir: server.PKI}
	if settings.Token == "" && settings.ClientCA == "" {
		return nil, fault.Hint(fault.New(fault.Config, "metrics.listen is set in %s without metrics.token or metrics.client_ca: anyone could read the metrics", server.Paths.Config), "man iwx-metrics")
	}
	e := &endpoint{log: log, metrics: promhttp.HandlerFor(registry, promhttp.HandlerOpts{ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelError)})}
	e.tls = &tls.Config{
		MinVersion: tls.VersionTLS12, Time: server.Now,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return keys.Certificate() }, // iwx-queued renews it
	}
	if settings.Token != "" {
		token, err := readToken(filepath.Join("/", server.Root, settings.Token))
		if err != nil {
			return nil, err
		}
		e.token = sha256.Sum256([]byte("Bearer " + token))
	}
	if settings.ClientCA != "" {
		path := filepath.Join("/", server.Root, settings.ClientCA)
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, fmt.Errorf("metrics.client_ca: %w", err)
		}
		e.tls.ClientCAs, e.tls.ClientAuth = x509.NewCertPool(), tls.VerifyClientCertIfGiven
		if !e.tls.ClientCAs.AppendCertsFromPEM(text) {
			return nil, fault.New(fault.Config, "metrics.client_ca: %s contains no PEM certificate", path)
		}
	}
	return e, nil
}

// readToken reads the bearer token from a file. It fails if others than the owner have access to the file, or
// the token is too short.
func readToken(path string) (string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return "", fault.Hint(fmt.Errorf("metrics.token: %w", err), "create one: (umask 077; openssl rand -hex 32 >%s)", path)
	}
	if info.Mode().Perm()&0o077 != 0 {
		return "", fault.Hint(fault.New(fault.Config, "metrics.token: other users can read %s", path), "chmod 600 %s", path)
	}
	text, err := os.ReadFile(path)
	token := strings.TrimSpace(string(text))
	if err == nil && len(token) < minToken {
		err = fault.Hint(fault.New(fault.Config, "metrics.token: %s is %d bytes long; the minimum is %d", path, len(token), minToken), "openssl rand -hex 32 >%s", path)
	}
	return token, err
}

// serve answers at a listener until ctx is done.
func (e *endpoint) serve(ctx context.Context, listener net.Listener) error {
	server := &http.Server{
		Handler: panics.Handler(e.log, e), TLSConfig: e.tls.Clone(), ErrorLog: slog.NewLogLogger(e.log.Handler(), slog.LevelDebug), // strangers cause most errors
		ReadTimeout: readWait, WriteTimeout: writeWait, IdleTimeout: idleWait, MaxHeaderBytes: maxHeader,
	}
	e.log.Info("answering Prometheus", "address", listener.Addr())
	return sockets.ServeHTTP(ctx, server, func() error { return server.ServeTLS(listener, "", "") })
}

// ServeHTTP serves /metrics to a client with the bearer token or a verified certificate. It compares hashes
// of the token, in constant time.
func (e *endpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	hash := sha256.Sum256([]byte(r.Header.Get("Authorization")))
	hasToken := e.token != [sha256.Size]byte{} && subtle.ConstantTimeCompare(hash[:], e.token[:]) == 1
	switch {
	case !hasToken && len(r.TLS.VerifiedChains) == 0:
		w.Header().Set("WWW-Authenticate", "Bearer")
		w.Header().Set("Connection", "close")
		http.Error(w, "missing or invalid token or client certificate; see iwx-metrics(8)", http.StatusUnauthorized)
	case r.URL.Path != "/metrics":
		http.Error(w, "the metrics are at /metrics", http.StatusNotFound)
	default:
		e.metrics.ServeHTTP(w, r)
	}
}

// scrapeText returns the settings of Prometheus for these metrics. ca is the path of the cluster's authority.
func scrapeText(target, ca, cluster string, settings conf.Metrics) string {
	login := "    authorization: {credentials_file: /etc/prometheus/iwx.token} # a copy of " + settings.Token + "\n"
	files := ""
	if settings.Token == "" {
		login, files = "", "      cert_file: /etc/prometheus/iwx.crt # issued by a CA in "+settings.ClientCA+"\n      key_file: /etc/prometheus/iwx.key\n"
	}
	return fmt.Sprintf(`scrape_configs:
  - job_name: iwx
    scheme: https
    static_configs: [{targets: ["%s"]}]
%s    tls_config:
      ca_file: /etc/prometheus/iwx-ca.crt # a copy of %s
      server_name: %s
%s`, target, login, ca, pki.ManagerName(cluster), files)
}
