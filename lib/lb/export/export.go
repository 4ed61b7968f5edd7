// Package export writes the configuration of load balancing for programs that iwx does not run:
// haproxy(1), keepalived.conf(5), nginx(8), and JSON for all others.
//
// All formats have the same members, weights and checks, as far as the program supports them. iwx-lb(8)
// lists what they do not. Members whose checks fail are
// included: the balancer makes its own checks.
package export

import (
	"bytes"
	"cmp"
	"embed"
	"encoding/hex"
	"encoding/json"
	"net"
	"net/netip"
	"slices"
	"strings"
	"text/template"
	"time"

	"iwx/lib/lb"
	"iwx/lib/lb/health"
	"iwx/lib/sys/lists"
)

//go:embed *.tmpl
var templates embed.FS

// Plan holds the settings to export.
type Plan struct {
	Cluster  string // its name
	Services []lb.ServiceReport
	Managers []netip.Addr // the addresses of the manager, at most one of each family
	Endpoint uint16       // port of the members' health endpoint; 0: the balancer checks their services
	Sites    *lb.Sites    // nil unless a policy uses lb.BySite
	Warnings []string     // for comments at the top

	// CDN is lb.cdn if that includes the balancer, which then has to replace the X-Forwarded-Proto of everyone else.
	CDN []netip.Prefix
}

// Config returns the whole configuration in a format: "haproxy" (2.6 and later), "keepalived" (2.2
// and later), "nginx" or "json".
func (p *Plan) Config(format string) ([]byte, error) {
	if format == "nginx" { // It cannot check the endpoint.
		p = new(*p)
		p.Endpoint = 0
	}
	services := lists.Map(p.Services, func(r lb.ServiceReport) virtualService { return p.service(&r) })
	var out bytes.Buffer
	if format == "json" {
		encoder := json.NewEncoder(&out)
		encoder.SetIndent("", "  ")
		err := encoder.Encode(p.document(services))
		return out.Bytes(), err
	}
	funcs := template.FuncMap{"seconds": func(d time.Duration) int { return max(1, int((d+time.Second-1)/time.Second)) }} // rounds up
	parsed, err := template.New(format).Funcs(funcs).ParseFS(templates, format+".tmpl")
	if err != nil {
		return nil, err
	}
	data := struct {
		Cluster                 string
		Warnings                []string
		CDN                     []netip.Prefix
		Services, HTTP, Streams []virtualService // Streams: those that nginx passes through
		BySite                  bool
		Names                   []siteName
	}{BySite: p.Sites != nil, Names: p.siteNames(format == "nginx"), Cluster: p.Cluster, Warnings: p.Warnings, CDN: p.CDN, Services: services}
	for _, s := range services {
		if s.Check.Kind == health.HTTP {
			data.HTTP = append(data.HTTP, s)
		} else {
			data.Streams = append(data.Streams, s)
		}
	}
	err = parsed.ExecuteTemplate(&out, format+".tmpl", data)
	return out.Bytes(), err
}

// virtualService is a policy for the templates.
type virtualService struct {
	*lb.Policy
	Check     health.Check   // with its defaults
	Members   []realServer   // those that can be reached
	AtManager netip.AddrPort // where the manager answers if all members fail; invalid: it does not
	Endpoint  uint16
	Clients   string // see Plan.sharedClients
	IsRelayed bool   // all members take its clients through their relays
}

// realServer is a real server for the templates and in the JSON.
type realServer struct {
	Name     string     `json:"name"`
	Address  netip.Addr `json:"address"`
	Port     uint16     `json:"port"`
	Weight   int        `json:"weight"` // 0: takes no new connections
	Draining bool       `json:"draining"`
	Backup   bool       `json:"backup,omitempty"` // it gets connections only when no other member is left

	usualWeight int // when it is not drained
}

// Addr returns the address with the port.
func (m realServer) Addr() netip.AddrPort { return netip.AddrPortFrom(m.Address, m.Port) }

// service returns a service with its real servers, for the templates and for JSON.
func (p *Plan) service(report *lb.ServiceReport) virtualService {
	policy := &report.Policy
	s := virtualService{Policy: policy, Check: policy.Check.WithDefaults(), Endpoint: p.Endpoint, Clients: p.sharedClients(policy)}
	s.Check.Status = strings.Join(strings.Fields(s.Check.Status), "") // no program allows spaces in it
	s.Check.Slow = max(0, s.Check.Slow)
	s.IsRelayed = policy.Check.Proxy && slices.Contains(lb.ProxyPorts(lb.Proxiable()), policy.ServerPort)

	// The manager is the fallback only if it has an address of the virtual IP's family.
	if i := slices.IndexFunc(p.Managers, func(a netip.Addr) bool { return a.Is4() == policy.VIP.Is4() }); i >= 0 && policy.Fallback == lb.ToManager {
		s.AtManager = netip.AddrPortFrom(p.Managers[i], cmp.Or(policy.ServerPort, policy.Port))
	}

	// With OneServer, one member is the primary and the others are backups. The primary is the member that
	// gets the connections now, or else the first that is not drained.
	primary := 0
	for _, suits := range []func(lb.MemberReport) bool{
		func(m lb.MemberReport) bool { return !m.Draining && !m.Spare && m.Verdict.State != health.Down },
		func(m lb.MemberReport) bool { return !m.Draining },
	} {
		isPrimary := func(m lb.MemberReport) bool { return m.Addr.IsValid() && policy.Weight(m.Server) > 0 && suits(m) }
		if i := slices.IndexFunc(report.Members, isPrimary); i >= 0 {
			primary = i
			break
		}
	}
	for i, m := range report.Members {
		if !m.Addr.IsValid() {
			continue
		}
		weight := policy.ScheduledWeight(m.Server)
		member := realServer{m.Name, m.Addr.Addr(), m.Addr.Port(), weight, m.Draining, policy.OneServer && i != primary, weight}
		if m.Draining && p.Endpoint == 0 { // An endpoint reports the drain, and its end.
			member.Weight = 0
		}
		s.Members = append(s.Members, member)
	}
	return s
}

// Upstream returns the name of the service's pool.
func (s virtualService) Upstream() string {
	return "iwx_" + s.Name() + "_" + strings.NewReplacer(".", "_", ":", "_").Replace(s.VIP.String())
}

// Path returns the path of the service at the health endpoint: "/http", or "/8080" for a port
// without a name.
func (s virtualService) Path() string { return "/" + s.Name() }

// RelayQuestion returns in hexadecimal what a check sends to a relay.
func (s virtualService) RelayQuestion() string { return hex.EncodeToString(health.RelayQuestion()) }

// RelayAnswer returns what a working relay answers.
func (s virtualService) RelayAnswer() string { return health.Reachable }

// SNI returns the host name for TLS. An address is not allowed there (RFC 6066 §3).
func (s virtualService) SNI() string {
	if net.ParseIP(s.Check.Host) != nil {
		return ""
	}
	return s.Check.Host
}

// CheckTimeout returns the limit for a check, in programs that have only one.
func (s virtualService) CheckTimeout() time.Duration {
	limit := max(s.Check.Timeout, s.Check.Connect)
	if s.Check.Kind == health.SMTP && s.Check.Level != health.Connect {
		limit = max(limit, health.Screened)
	}
	return limit
}

// Hashed reports whether nginx selects a member by the client's address.
func (s virtualService) Hashed() bool {
	return !s.OneServer && (s.Persistence > 0 || s.Scheduler == "sh" || s.Scheduler == "mh")
}

// HashWeight returns the weight that a drained member keeps in nginx, or 0 if it needs none. nginx hashes over the
// weights of all members, even those that are down, so another weight would move the others' sites and clients.
func (s virtualService) HashWeight(m realServer) int {
	if !s.Hashed() && !s.BySite() || s.Scheduler == "rr" || s.Scheduler == "lc" {
		return 0
	}
	return m.usualWeight
}

// Idle reports whether no member takes new connections.
func (s virtualService) Idle() bool {
	return !slices.ContainsFunc(s.Members, func(m realServer) bool { return m.Weight > 0 })
}

// RealServers returns the members that keepalived can reach: those of the virtual address's
// family. If there are none, it is the manager, if that is the fallback: keepalived does not
// accept a virtual_server with only a sorry_server.
func (s virtualService) RealServers() []realServer {
	list := slices.DeleteFunc(slices.Clone(s.Members), func(m realServer) bool { return m.Address.Is4() != s.VIP.Is4() })
	if len(list) == 0 && s.AtManager.IsValid() {
		list = append(list, realServer{Name: "the manager", Address: s.AtManager.Addr(), Port: s.AtManager.Port(), Weight: lb.DefaultWeight})
	}
	return list
}

// KernelWeight returns the weight of a member for the kernel, see lb.HashStep.
func (s virtualService) KernelWeight(m realServer) int {
	if s.Scheduler == "sh" && m.Weight > 0 {
		return max(1, m.Weight/lb.HashStep)
	}
	return m.Weight
}

// StatusCodes returns the accepted statuses as keepalived lists them.
func (s virtualService) StatusCodes() string { return strings.ReplaceAll(s.Check.Status, ",", " ") }

// Retries returns how often keepalived repeats a failed check before the member is out.
func (s virtualService) Retries() int { return max(0, s.Check.Fall-1) }

// RetryDelay returns the seconds between those checks.
func (s virtualService) RetryDelay() float64 { return min(s.Check.Interval.Seconds(), 1) }

// document is the exported JSON, version 1. New versions of iwx may add fields, and remove none.
type document struct {
	Version  int               `json:"version"`
	Cluster  string            `json:"cluster"`
	Endpoint map[string]uint16 `json:"endpoint,omitempty"` // of the members, "port": GET there, at the service's path; only if requested
	Services []serviceDocument `json:"services"`
}

type serviceDocument struct {
	Service     string        `json:"service"`
	VIP         netip.Addr    `json:"vip"`
	Port        uint16        `json:"port"`
	Scheduler   string        `json:"scheduler"`
	Persistence int64         `json:"persistence_ms"`
	Forwarding  string        `json:"forwarding"`
	Fallback    string        `json:"fallback"`
	Standby     string        `json:"standby,omitempty"` // with fallback manager: where it answers
	Path        string        `json:"path,omitempty"`    // at the members' endpoint
	Check       checkDocument `json:"check"`
	Members     []realServer  `json:"members"`
}

// checkDocument is a health.Check with its times in milliseconds.
type checkDocument struct {
	Kind     health.Kind  `json:"kind"`
	Level    health.Level `json:"level"`
	Interval int64        `json:"interval_ms"`
	Connect  int64        `json:"connect_ms"`
	Timeout  int64        `json:"timeout_ms"`
	Fall     int          `json:"fall"`
	Rise     int          `json:"rise"`
	Slow     int64        `json:"slow_start_ms"`
	Host     string       `json:"host,omitempty"`
	Path     string       `json:"path,omitempty"`
	Status   string       `json:"status,omitempty"`
	Proxy    bool         `json:"proxy,omitempty"`
}

// document returns the plan for JSON.
func (p *Plan) document(services []virtualService) document {
	d := document{Version: 1, Cluster: p.Cluster, Services: []serviceDocument{}}
	if p.Endpoint != 0 {
		d.Endpoint = map[string]uint16{"port": p.Endpoint}
	}
	for _, s := range services {
		c := s.Check
		out := serviceDocument{
			Service: s.Name(), VIP: s.VIP, Port: s.Port, Scheduler: s.Scheduler,
			Persistence: s.Persistence.Milliseconds(), Forwarding: string(s.Forwarding), Fallback: string(s.Fallback),
			Check: checkDocument{
				Kind: c.Kind, Level: c.Level, Interval: c.Interval.Milliseconds(), Connect: c.Connect.Milliseconds(),
				Timeout: c.Timeout.Milliseconds(), Fall: c.Fall, Rise: c.Rise, Slow: c.Slow.Milliseconds(),
				Host: c.Host, Path: c.Path, Status: c.Status, Proxy: c.Proxy,
			},
			Members: append([]realServer{}, s.Members...), // never null
		}
		if s.AtManager.IsValid() {
			out.Standby = s.AtManager.String()
		}
		if p.Endpoint != 0 {
			out.Path = s.Path()
		}
		d.Services = append(d.Services, out)
	}
	return d
}
