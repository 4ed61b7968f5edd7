package lb

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"iwx/lib/lb/health"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Service is a service that has a name.
type Service struct {
	Name        string
	Port        uint16 // as in the Service Name and Transport Protocol Port Number Registry
	Kind        health.Kind
	Persistence time.Duration // the default of its policies
}

// mailbox is how long a client of a mailbox stays with one server. Two servers that use
// one mailbox on shared storage damage its indexes.
const mailbox = 5 * time.Minute

// WebPersistence is how long a visitor stays with one server if the others may not have the session. It outlasts the
// 24 minutes for which PHP keeps an idle session (session.gc_maxlifetime).
const WebPersistence = 30 * time.Minute

// Services returns the services that have a name, in the order of the groups.
func Services() []Service {
	return []Service{
		{"http", 80, health.HTTP, 0},
		{"https", 443, health.HTTPS, 0},
		{"smtp", 25, health.SMTP, 0},
		{"submission", 587, health.Submission, 0},
		{"submissions", 465, health.SMTPS, 0},
		{"pop3", 110, health.POP3, mailbox},
		{"pop3s", 995, health.POP3S, mailbox},
		{"imap", 143, health.IMAP, mailbox},
		{"imaps", 993, health.IMAPS, mailbox},
	}
}

// ManageSieve returns the service with which users edit their mail filters. Its policies have no name, only the port.
func ManageSieve() Service { return Service{Name: "sieve", Port: 4190, Kind: health.TCP} }

// Proxiable returns the services that can learn their clients' addresses from a proxy.
func Proxiable() []Service { return append(Services(), ManageSieve()) }

// proxiable returns the policy's entry in Proxiable, or the zero value.
func (p *Policy) proxiable() Service {
	if p.Service == "tcp" && p.Port == ManageSieve().Port {
		return ManageSieve()
	}
	service, _ := Lookup(p.Service)
	return service
}

// proxyPorts is the distance from a service's port to its port for the PROXY protocol. A
// port that expects the protocol refuses ordinary clients, so it takes two.
const proxyPorts = 10000

// ProxyPort is the port at which a server's relay accepts the service's clients, with the PROXY protocol.
func (s Service) ProxyPort() uint16 { return proxyPorts + s.Port }

// Groups returns the names that Group knows.
func Groups() []string { return []string{"web", "mail"} }

// Group returns the services of a group: "web" or "mail"; nil for any other name.
func Group(name string) []Service {
	switch name {
	case "web":
		return Services()[:2]
	case "mail":
		return Services()[2:]
	}
	return nil
}

// MailPorts returns the ports of the group "mail" and of ManageSieve.
func MailPorts() []uint16 {
	return Ports(append(Group("mail"), ManageSieve()))
}

// Ports returns the port of each service.
func Ports(services []Service) []uint16 {
	return lists.Map(services, func(s Service) uint16 { return s.Port })
}

// ProxyPorts returns the ProxyPort of each service.
func ProxyPorts(services []Service) []uint16 { return lists.Map(services, Service.ProxyPort) }

// Lookup returns the service with a name or a port. A port without a name is the
// service "tcp".
func Lookup(text string) (Service, error) {
	port, err := strconv.ParseUint(text, 10, 16)
	isPort := err == nil && port > 0
	for _, s := range Services() {
		if s.Name == text || isPort && s.Port == uint16(port) {
			return s, nil
		}
	}
	if isPort {
		return Service{Name: "tcp", Port: uint16(port), Kind: health.TCP}, nil
	}
	return Service{}, fault.Hint(fault.New(fault.Usage, "service %q is neither a known service name nor a port from 1 to 65535", text),
		"%s", "the known names are "+joinWithAnd(serviceNames())+"; web and mail are groups of them")
}

func serviceNames() []string {
	return lists.Map(Services(), func(s Service) string { return s.Name })
}

// ProxiedServices returns the services that reach the server with this id through a proxy, HAProxy or an
// external balancer, and for which its profile has to set up the relay. It leaves out
// policies whose port or PROXY protocol the administrator has set up by hand.
func (s *Setup) ProxiedServices(id string) (list []Service) {
	for _, service := range Proxiable() {
		proxied := func(p Policy) bool {
			isMember := id == ManagerID || p.HasMember(id) // the manager may be the fallback
			switch {
			case !isMember || p.proxiable().Name != service.Name || !s.External && s.Forwarding(&p) != Proxy:
				return false
			case s.External && p.Check.Proxy:
				return p.ServerPort == service.ProxyPort() // any other port is not set up by the profile
			}
			return !p.Check.Proxy && p.ServerPort == service.Port
		}
		if slices.ContainsFunc(s.Policies, proxied) {
			list = append(list, service)
		}
	}
	return list
}

// joinWithAnd lists words for a sentence: "a, b and c".
func joinWithAnd[T ~string](words []T) string {
	texts := lists.Map(words, func(w T) string { return string(w) })
	if last := len(texts) - 1; last > 0 {
		return strings.Join(texts[:last], ", ") + " and " + texts[last]
	}
	return strings.Join(texts, "")
}
