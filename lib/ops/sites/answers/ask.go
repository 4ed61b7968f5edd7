package answers

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"strings"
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
	"iwx/lib/site/weblog"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
	"iwx/lib/sys/panics"
)

// The limits of one round of a comparison.
const (
	readyLimit     = 40 * time.Second // for the web server to reload, and for a web application to start
	siteLimit      = 20 * time.Second // for all requests of one site
	requestLimit   = 10 * time.Second // for one URL, with its redirects
	sitesAtOnce    = 4
	requestsAtOnce = 4 // for each of them
)

// comparedBytes is how much of a response has to equal a file. Many applications answer any URL with status 200.
const comparedBytes = 512

// titleBytes is how much of a page is searched for its title.
const titleBytes = 64 << 10

// inquiry has the questions for one version of a site.
type inquiry struct {
	spec      *site.Spec
	names     []string   // within which redirects are followed
	at        netip.Addr // where the running web server is asked; if it is not valid, at any of its addresses
	offloaded bool       // HTTPS is requested as a CDN would; see visit.Visitor
	questions []question
	failure   string // why the site's web application has not passed its trial
}

// question is one URL to request.
type question struct {
	name  string // "" for the site's domain
	path  string
	file  bool // the path names a file, whose content is the sign that it is served
	title bool // the reply needs the title of the page
	reply *reply
}

// reply is the answer to a question, after its redirects.
type reply struct {
	asked, last string // URLs
	status      int    // 0 with an error, and before the request
	served      bool
	title       string // "" unless the question asks for it, and the page has one
	err         error

	// These are only set in a rehearsal.
	program    string // the script or the application that would have answered
	isFallback bool   // that is not what the URL names, and may answer any URL
	offloaded  bool   // as in the inquiry
}

func (r reply) works() bool { return r.status != 0 && r.status < http.StatusBadRequest }

// notAsked is the error of a question that did not get its chance, which is no fault of the site.
type notAsked struct {
	error
	serverIsOff bool // so no front page works, which is reported elsewhere
}

// whyNotAsked returns an error if the running web server's answers say nothing about a site's files, or if a request
// would leave this server.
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

// ask waits until the running web server has loaded all changes, and fills in the replies. After a change, it also waits
// for the sites' web applications.
func ask(ctx context.Context, server *local.Server, inquiries []*inquiry, changed bool) {
	if len(inquiries) == 0 {
		return
	}
	defer server.AnnounceIfSlow("request pages of " + subjectOf(inquiries))()
	if err := AwaitReload(ctx, server); err != nil {
		for _, in := range inquiries {
			giveUp(in.questions, err)
		}
		return
	}
	failures := panics.Each(len(inquiries), sitesAtOnce, func(i int) error {
		in := inquiries[i]
		if application := in.spec.WebApplication(); changed && application != nil && !application.Stopped {
			ready, cancel := context.WithTimeout(ctx, readyLimit)
			defer cancel()
			in.failure = unit.On(server.Root, nil).AwaitStart(ready, in.spec.Domain)
		}
		return in.sendLive(ctx, server)
	})
	for i, err := range failures {
		if err != nil {
			giveUp(inquiries[i].questions, err)
		}
	}
}

func subjectOf(inquiries []*inquiry) string {
	if len(inquiries) == 1 {
		return inquiries[0].spec.Domain
	}
	return fmt.Sprintf("%d sites", len(inquiries))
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

// sendLive sends the requests to the running web server, whatever the site's name resolves to.
func (in *inquiry) sendLive(ctx context.Context, server *local.Server) error {
	web, err := runningWebServer(server)
	if err != nil {
		return err
	}
	in.send(ctx, server.Root, func(ctx context.Context, secure bool) (net.Conn, error) {
		port := uint16(80)
		if secure {
			port = 443
		}
		address, err := web.LocalAddress(port)
		if err != nil {
			return nil, err
		}
		if in.at.IsValid() {
			address = netip.AddrPortFrom(in.at, port)
		}
		var dialer net.Dialer
		if address.Addr().Is4() {
			dialer.LocalAddr = &net.TCPAddr{IP: net.ParseIP(weblog.ComparisonClient)}
		}
		return dialer.DialContext(ctx, "tcp", address.String())
	})
	return nil
}

// send makes the requests.
func (in *inquiry) send(ctx context.Context, root string, dial vhost.Dial) {
	ctx, cancel := context.WithTimeout(ctx, siteLimit)
	defer cancel()
	failures := panics.Each(len(in.questions), requestsAtOnce, func(i int) error {
		*in.questions[i].reply = in.request(ctx, root, in.questions[i], dial)
		return nil
	})
	for i, err := range failures {
		if err != nil {
			giveUp(in.questions[i:i+1], err)
		}
	}
}

func (in *inquiry) request(round context.Context, root string, q question, dial vhost.Dial) reply {
	ctx, cancel := context.WithTimeout(round, requestLimit)
	defer cancel()
	visitor := visit.Visitor{Names: in.names, Header: http.Header{}, Dial: dial, Offloaded: in.offloaded}
	visitor.Header.Set("User-Agent", weblog.ComparisonAgent)
	visitor.Header.Set("X-Comparison-Key", "none") // The page cache and the shield pass on whatever looks like a credential.
	file := fileAt(root, &in.spec.Site, q.path)
	var content []byte
	if q.file {
		content = startOfFile(file)
		visitor.Keep = len(content)
	}
	if q.title {
		visitor.Keep = titleBytes
	}

	address := urlOf(&in.spec.Site, q.name, q.path)
	answer, err := visitor.Follow(ctx, address)
	r := reply{asked: address.String(), last: answer.URL.String(), offloaded: in.offloaded}
	switch {
	case err == nil:
		r.status = answer.Status
		r.served = answer.Status/100 == 2 && (!q.file || len(content) > 0 && bytes.Equal(answer.Start, content))
		if q.title {
			r.title = titleOf(answer.Start)
		}
		r.program, _ = url.PathUnescape(answer.Header.Get(programHeader))
		r.isFallback = r.program != "" && (file == "" || !host.Within(r.program, file))
	case round.Err() != nil:
		r.err = notAsked{error: errors.New("the comparison has run out of time")}
	case ctx.Err() != nil:
		r.err = fmt.Errorf("there is no answer within %s", human.Duration(requestLimit))
	default:
		r.err = err
	}
	return r
}

var titleElement = input.Pattern(`(?is)<title[^>]*>([^<]*)<`)

// titleOf returns the title of an HTML page, or "".
func titleOf(page []byte) string {
	match := titleElement().FindSubmatch(page)
	if match == nil {
		return ""
	}
	return strings.Join(strings.Fields(string(match[1])), " ")
}

// urlOf returns the URL of a path at one of a site's names, or with "" at its domain.
func urlOf(s *site.Site, name, path string) *url.URL {
	address := &url.URL{Scheme: "http", Host: cmp.Or(name, s.Domain), Path: path}
	if s.Certificate != "" {
		address.Scheme = "https"
	}
	return address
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
