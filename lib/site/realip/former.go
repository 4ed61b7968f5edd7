package realip

import (
	"context"
	"slices"

	"iwx/lib/lb"
	"iwx/lib/site/siteitem"
	"iwx/lib/site/vhost"
)

// Up to version 0.2.3387, Apache, nginx, Postfix and Dovecot each got a port for the PROXY protocol, by an item with the
// name of the service. A server keeps those ports while its profile has the items, and removes them with the items, which
// frees the ports for its relay. It never adds one.

// isFormer reports whether an item has such a name.
func isFormer(name string) bool {
	return name != "http" && slices.ContainsFunc(lb.Proxiable(), func(service lb.Service) bool { return service.Name == name })
}

// former is the part of a program that leaves its configuration as it is.
type former struct{}

func (former) differs(context.Context, siteitem.ClientAddress) (bool, error) { return false, nil }

func (former) put(context.Context, siteitem.ClientAddress) (changed bool, err error) {
	return false, nil
}

// formerWeb is a web server, which may have a port for HTTPS with the PROXY protocol.
type formerWeb struct {
	former
	*vhost.Server
}

func (w formerWeb) String() string { return w.Name }

func (w formerWeb) drop(ctx context.Context) error {
	return inOneLine(w.Put(ctx, []vhost.Change{w.WithoutProxied()}))
}
