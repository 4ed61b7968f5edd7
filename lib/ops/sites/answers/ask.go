package answers

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"syscall"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/sites/reload"
	"iwx/lib/ops/sites/render"
	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/site/vhost"
	"iwx/lib/site/visit"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/panics"
)

// Each of the two rounds of a comparison ends within a minute, as iwx-site(8) says.
const (
	readyLimit     = 40 * time.Second // for the web server to reload, and for web applications to start
	requestsLimit  = 20 * time.Second // for all requests together
	requestLimit   = 10 * time.Second // for one URL, with its redirects
	requestsAtOnce = 4
)

// comparedBytes is how much of a response has to equal a file. Many applications answer any URL with status 200.
const comparedBytes = 512

// question is one URL to request.
type question struct {
	site  *site.Site
	names []string // within which redirects are followed
	path  string
	file  bool // the path names a file, whose content is the sign that it is served
	reply *reply
}

// reply is the answer to a question, after its redirects.
type reply struct {
	asked, last string // URLs
	status      int    // 0 with an error, and before the request
	served      bool
	err         error
}

func (r reply) works() bool { return r.status != 0 && r.status < http.StatusBadRequest }

// notAsked is the error of a question that did not get its chance, which is no fault of the site.
type notAsked struct {
	error
	serverIsOff bool // so no front page works, which is reported elsewhere
}

// whyNotAsked returns an error if a site's answers say nothing about its files, or if a request would leave this server.
func whyNotAsked(s *site.Site) error {
	if s.Suspended {
		return errors.New("the site is suspended")
	}
	network, address := s.ProxyAddress("")
	if network != "tcp" {
		return nil
	}
	name, _, _ := net.SplitHostPort(address)
	ip, _ := netip.ParseAddr(name)
	if name == "localhost" || ip.IsLoopback() {
		return nil
	}
	return fmt.Errorf("the request would be forwarded to %s", s.Proxy)
}

// ask waits until the web server has loaded all changes, and fills in the replies. After a change, it also waits for the
// sites' web applications, and returns by domain why their trials have failed.
func ask(ctx context.Context, server *local.Server, questions []question, changed bool) (failures map[string]string) {
	if len(questions) == 0 {
		return nil
	}
	defer server.AnnounceIfSlow("request pages of " + questions[0].site.Domain)()
	ready, cancel := context.WithTimeout(ctx, readyLimit)
	defer cancel()
	err := AwaitReload(ready, server)
	if err != nil {
		giveUp(questions, err)
		return nil
	}
	failures = map[string]string{}
	for _, q := range questions {
		application := q.site.WebApplication()
		_, started := failures[q.site.Domain]
		if changed && application != nil && !application.Stopped && !started {
			failures[q.site.Domain] = unit.On(server.Root, nil).AwaitStart(ready, q.site.Domain)
		}
	}
	send(ctx, server, questions)
	return failures
}

// AwaitReload has the manager's web server load its pending changes without waiting for site.reload_interval. It fails if
// the web server is not running, or has not loaded them in time.
func AwaitReload(ctx context.Context, server *local.Server) error {
	web, err := runningWebServer(server)
	if err != nil {
		return err
	}
	ctx, cancel := fault.WithTimeout(ctx, readyLimit, "reloading "+web.Name)
	defer cancel()
	wanted, err := server.Store.Reload(ctx, cluster.KindWeb, web.Name)
	if err != nil || !wanted.Pending() {
		return err
	}
	err = reload.Limiter{Server: server, Now: server.Now}.Finish(ctx, reload.Urgent)
	if err != nil {
		return fault.ExplainTimeout(ctx, err)
	}
	now, err := server.Store.Reload(ctx, cluster.KindWeb, web.Name)
	if err == nil && now.Loaded < wanted.Requested {
		return fmt.Errorf("%s is not being reloaded, because the reload of another server has failed", web.Name)
	}
	return err
}

func runningWebServer(server *local.Server) (*vhost.Server, error) {
	web := render.WebServer(server)
	if web == nil {
		return nil, notAsked{error: errors.New("the manager has no web server"), serverIsOff: true}
	}
	if _, err := web.LocalAddress(80); err != nil {
		return nil, notAsked{error: err, serverIsOff: true}
	}
	return web, nil
}

func giveUp(questions []question, why error) {
	missed, is := errors.AsType[notAsked](why)
	if !is {
		missed = notAsked{error: why}
	}
	for _, q := range questions {
		*q.reply = reply{err: missed}
	}
}

// send makes the requests.
func send(ctx context.Context, server *local.Server, questions []question) {
	if len(questions) == 0 {
		return
	}
	web, err := runningWebServer(server)
	if err != nil {
		giveUp(questions, err)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, requestsLimit)
	defer cancel()
	failures := panics.Each(len(questions), requestsAtOnce, func(i int) error {
		*questions[i].reply = questions[i].send(ctx, server.Root, web)
		return nil
	})
	for i, err := range failures {
		if err != nil {
			giveUp(questions[i:i+1], err)
		}
	}
}

func (q question) send(round context.Context, root string, web *vhost.Server) reply {
	ctx, cancel := context.WithTimeout(round, requestLimit)
	defer cancel()
	visitor := visit.Visitor{Names: q.names, Header: http.Header{}}
	visitor.Dial = func(ctx context.Context, secure bool) (net.Conn, error) { return dial(ctx, web, secure) }
	visitor.Header.Set("User-Agent", "Mozilla/5.0 (iwx comparison)")
	visitor.Header.Set("X-Comparison-Key", "none") // The page cache and the shield pass on whatever looks like a credential.
	var content []byte
	if q.file {
		content = startOfFile(fileAt(root, q.site, q.path))
		visitor.Keep = len(content)
	}

	address := urlOf(q.site, q.path)
	answer, err := visitor.Follow(ctx, address)
	r := reply{asked: address.String(), last: answer.URL.String()}
	switch {
	case err == nil:
		r.status = answer.Status
		r.served = answer.Status/100 == 2 && (!q.file || len(content) > 0 && bytes.Equal(answer.Start, content))
	case round.Err() != nil:
		r.err = notAsked{error: errors.New("the comparison has run out of time")}
	case ctx.Err() != nil:
		r.err = fmt.Errorf("there is no answer within %s", human.Duration(requestLimit))
	default:
		r.err = err
	}
	return r
}

// dial connects to the manager's web server, whatever the site's name resolves to.
func dial(ctx context.Context, web *vhost.Server, secure bool) (net.Conn, error) {
	port := uint16(80)
	if secure {
		port = 443
	}
	address, err := web.LocalAddress(port)
	if err != nil {
		return nil, err
	}
	var dialer net.Dialer
	if address.Addr().Is4() && address.Addr().IsLoopback() { // Many access rules make an exception for 127.0.0.1.
		dialer.LocalAddr = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}
	}
	return dialer.DialContext(ctx, "tcp", address.String())
}

func urlOf(s *site.Site, path string) *url.URL {
	if s.Certificate != "" {
		return &url.URL{Scheme: "https", Host: s.Domain, Path: path}
	}
	return &url.URL{Scheme: "http", Host: s.Domain, Path: path}
}

// startOfFile returns the first bytes of a regular file, or nil. They are only compared, and never shown.
func startOfFile(name string) []byte {
	file, err := os.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return nil
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return nil
	}
	start, _ := io.ReadAll(io.LimitReader(file, comparedBytes))
	return start
}
