package answers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/fcgi"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"iwx/lib/local"
	"iwx/lib/ops/sites/render"
	"iwx/lib/site"
	"iwx/lib/site/supervisor"
	"iwx/lib/site/vhost"
	"iwx/lib/site/visit"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
)

// sitesPerStage is how many sites share a second web server, whose start costs more than their requests.
const sitesPerStage = 100

// programHeader names the program for which a stand-in has answered.
const programHeader = "X-Iwx-Stand-In"

// rehearse has second web servers answer the inquiries, and returns for each why that has failed, or nil.
func rehearse(ctx context.Context, server *local.Server, inquiries []*inquiry) map[*inquiry]error {
	failures := map[*inquiry]error{}
	if len(inquiries) == 0 {
		return failures
	}
	defer server.AnnounceIfSlow("try the pages of " + subjectOf(inquiries))()
	for len(inquiries) > 0 {
		var batch, later []*inquiry
		taken := map[string]bool{} // A web server can only have one version of a site.
		for _, in := range inquiries {
			if taken[in.spec.Domain] || len(batch) == sitesPerStage {
				later = append(later, in)
				continue
			}
			taken[in.spec.Domain] = true
			batch = append(batch, in)
		}
		rehearseBatch(ctx, server, batch, failures)
		inquiries = later
	}
	return failures
}

func rehearseBatch(ctx context.Context, server *local.Server, batch []*inquiry, failures map[*inquiry]error) {
	s := &stage{server: server, web: render.WebServer(server)}
	defer s.close()
	var each []error
	err := s.open()
	if err == nil {
		each, err = s.run(ctx, batch)
	}
	for i, in := range batch {
		failures[in] = err
		if err == nil {
			failures[in] = each[i]
		}
	}
}

// stage is a second web server with the real files of some sites, and their own Apaches. Stand-ins answer for PHP,
// applications and proxies, so no page can hang or change any data.
type stage struct {
	server    *local.Server
	web       *vhost.Server
	dir       string // has its sockets and files
	listeners []net.Listener
}

func (s *stage) path(name string) string { return filepath.Join(s.dir, name) }

// open creates the directory and the certificate, and starts the stand-ins.
func (s *stage) open() (err error) {
	// A site's own Apache has to reach the sockets, and has a /tmp of its own.
	if err := errors.Join(os.MkdirAll(s.server.SiteRun, 0o755), os.Chmod(s.server.SiteRun, 0o711)); err != nil {
		return err
	}
	s.dir, err = os.MkdirTemp(s.server.SiteRun, ".")
	if err != nil {
		return err
	}
	if err := os.Chmod(s.dir, 0o711); err != nil {
		return err
	}
	now := s.server.Now()
	certificate, err := vhost.SelfSigned([]string{"stage.iwx.invalid"}, now.Add(-time.Hour), now.Add(time.Hour))
	if err != nil {
		return err
	}
	if err := os.WriteFile(s.path("tls.pem"), certificate, 0o600); err != nil {
		return err
	}
	php, err := s.listen("php")
	if err != nil {
		return err
	}
	application, err := s.listen("app")
	if err != nil {
		return err
	}
	go panics.Catch(func() error { return fcgi.Serve(php, http.HandlerFunc(answerAsPHP)) })
	go panics.Catch(func() error { return http.Serve(application, http.HandlerFunc(answerAsApplication)) })
	return nil
}

// listen creates the socket of a stand-in. Anybody may connect, since it has nothing to tell.
func (s *stage) listen(name string) (net.Listener, error) {
	listener, err := net.Listen("unix", s.path(name))
	if err != nil {
		return nil, err
	}
	s.listeners = append(s.listeners, listener)
	return listener, os.Chmod(s.path(name), 0o666)
}

func (s *stage) close() {
	for _, listener := range s.listeners {
		listener.Close()
	}
	if s.dir != "" {
		_ = os.RemoveAll(s.dir) // The next boot removes it too.
	}
}

// run starts the web server and sends the requests. It returns the failure of each inquiry.
func (s *stage) run(ctx context.Context, batch []*inquiry) (failures []error, err error) {
	var hosts []vhost.Change
	for i, in := range batch {
		hosts = append(hosts, vhost.Change{Domain: in.spec.Domain, Text: s.virtualHost(in.spec, s.ownDir(i))})
	}
	err = s.web.Stage(ctx, s.dir, hosts, func(dial vhost.Dial) {
		failures = panics.Each(len(batch), sitesAtOnce, func(i int) error {
			return s.visit(ctx, batch[i], s.ownDir(i), dial)
		})
	})
	return failures, err
}

// ownDir returns the directory for the own Apache of a site in the batch.
func (s *stage) ownDir(index int) string { return s.path(strconv.Itoa(index)) }

// ownSocket is the name of that Apache's socket there.
const ownSocket = "web"

// virtualHost returns the virtual host of a site with the sockets and the certificate of the stage.
func (s *stage) virtualHost(spec *site.Spec, ownDir string) string {
	fields := vhost.FieldsOf(s.server.Root, &spec.Site)
	text := vhost.WithoutOlderRules(spec.VHost)
	replace := func(old, standIn string) {
		if old != "" {
			text = strings.ReplaceAll(text, old, standIn)
		}
	}
	replace(fields.Certificate, s.path("tls.pem"))
	replace(fields.PHP, s.path("php"))
	replace(fields.Own, filepath.Join(ownDir, ownSocket))
	switch {
	case fields.ProxySocket != "":
		replace(fields.ProxySocket, s.path("app"))
	case s.web.Syntax == "nginx":
		replace(fields.Proxy, "http://unix:"+s.path("app"))
	case fields.Proxy != "":
		replace(`<Proxy "`+fields.Proxy, `<Proxy "http://iwx-site`)
		replace(fields.Proxy, "unix:"+s.path("app")+"|http://iwx-site")
	}
	if s.web.Syntax != "nginx" {
		text = trustScheme + text
	}
	return text
}

// trustScheme has Apache believe a request that says it came by HTTPS, as it does with those of the CDN.
const trustScheme = `<IfModule setenvif_module>
	SetEnvIf X-Forwarded-Proto ^https$ IWX_SECURE
</IfModule>
`

// visit sends the requests for one site, and fails if the answers are those of a stage that does not work.
func (s *stage) visit(ctx context.Context, in *inquiry, ownDir string, dial vhost.Dial) error {
	if in.spec.VHost == "" {
		return errors.New("its virtual host is unknown")
	}
	if in.spec.HasOwnApache() {
		stop, err := s.startApache(in.spec, ownDir)
		if err != nil {
			return fault.Errorf("a second Apache of the site does not start: %w", err)
		}
		defer stop()
	}
	in.offloaded = in.spec.Certificate == ""
	in.send(ctx, s.server.Root, dial)
	unreachable := []int{http.StatusMisdirectedRequest, http.StatusBadGateway, http.StatusServiceUnavailable}
	for i, q := range in.questions {
		if q.reply.err != nil && !errors.Is(q.reply.err, visit.ErrLoop) {
			return fault.Errorf("%s: %w", q.reply.asked, q.reply.err)
		}
		if i == 0 && slices.Contains(unreachable, q.reply.status) {
			return fmt.Errorf("%s answers with status %d", q.reply.asked, q.reply.status)
		}
	}
	return nil
}

// startApache starts a site's own Apache, at a socket that only the web server can use.
func (s *stage) startApache(spec *site.Spec, dir string) (stop func(), err error) {
	_, group, err := s.web.Group()
	if err != nil {
		return nil, err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	name := filepath.Join(dir, ownSocket)
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: name})
	if err != nil {
		return nil, err
	}
	listener.SetUnlinkOnClose(false)
	defer listener.Close()
	if err := errors.Join(os.Chown(name, 0, group), os.Chmod(name, 0o660), os.Chmod(dir, 0o711)); err != nil {
		return nil, err
	}
	socket, err := listener.File()
	if err != nil {
		return nil, err
	}
	defer socket.Close()

	root := s.server.Root
	fields := vhost.FieldsOf(root, &spec.Site)
	fields.Dir, fields.Parent = vhost.WithRoot(root, fields.Dir), vhost.WithRoot(root, fields.Parent)
	fields.Cache = ""
	if fields.PHP != "" {
		fields.PHP = s.path("php")
	}
	return supervisor.TryApache(root, dir, fields, spec.UID, socket)
}

// answerAsPHP answers a FastCGI request with the name of the script that PHP would run.
func answerAsPHP(w http.ResponseWriter, request *http.Request) {
	variables := fcgi.ProcessEnv(request)
	script := variables["SCRIPT_FILENAME"]
	if _, rest, isURL := strings.Cut(script, "://"); isURL { // "proxy:fcgi://localhost/var/www/index.php"
		_, name, _ := strings.Cut(rest, "/")
		script = "/" + name
	}
	if resolved, err := filepath.EvalSymlinks(script); err == nil {
		script = resolved
	} else {
		w.WriteHeader(http.StatusNotFound)
		return
	}
	w.Header().Set(programHeader, url.PathEscape(script))
	if status, _ := strconv.Atoi(variables["REDIRECT_STATUS"]); status >= 400 && status < 600 { // It is an error page.
		w.WriteHeader(status)
	}
}

func answerAsApplication(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set(programHeader, "application")
}
