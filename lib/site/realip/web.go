package realip

import (
	"context"
	"errors"
	"regexp"
	"strings"

	"iwx/lib/site/siteitem"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/fault"
)

// web is a web server, for HTTP without TLS or for one of the items above.
type web struct {
	*vhost.Server
	service string
}

func (w web) String() string { return w.Name }

func (w web) changes(spec siteitem.ClientAddress) []vhost.Change {
	switch w.service {
	case siteitem.NameDefaultHost:
		return []vhost.Change{w.DefaultHost(spec.Balancers, spec.Secure)}
	case siteitem.NameBans:
		return []vhost.Change{w.Bans(spec.Banned)}
	case siteitem.NameAgentBans:
		return []vhost.Change{w.AgentBans(spec.Agents)}
	case siteitem.NameSelfTest:
		return []vhost.Change{w.SelfTest(spec.Dir)}
	}
	if spec.CDN != nil {
		return []vhost.Change{w.BehindCDN(spec.Balancers, spec.CDN), w.Passthrough(spec.Passthrough)}
	}
	return []vhost.Change{w.Forwarded(spec.Balancers), w.Passthrough(spec.Passthrough)}
}

func (w web) differs(_ context.Context, spec siteitem.ClientAddress) (bool, error) {
	return w.Missing(w.changes(spec)) != nil, nil
}

func (w web) put(ctx context.Context, spec siteitem.ClientAddress) (changed bool, err error) {
	if spec.Secure {
		if err := w.MakeDefaultCertificate(); err != nil {
			return false, err
		}
	}
	err = w.Put(ctx, w.changes(spec))
	return err == nil, inOneLine(err)
}

func (w web) drop(ctx context.Context) error { return w.Put(ctx, w.changes(siteitem.ClientAddress{})) }

// webTLS is a web server, for HTTPS that balancers pass through.
type webTLS struct{ *vhost.Server }

func (w webTLS) String() string { return w.Name }

// differs also returns true if a virtual host has changed: put has to compare the ports again.
func (w webTLS) differs(_ context.Context, spec siteitem.ClientAddress) (bool, error) {
	return !w.HasPlanned(spec.Listen, spec.Balancers) || w.ChangedSinceCovered(), nil
}

// put has the web server accept the PROXY protocol for HTTPS at spec.Listen, if it serves anything at port
// 443. If a virtual host of port 443 is missing at that port, clients would get another site there: then put
// removes the listener, and fails.
func (w webTLS) put(ctx context.Context, spec siteitem.ClientAddress) (changed bool, err error) {
	c, err := w.PlanProxied(ctx, spec.Listen, spec.Balancers)
	if err != nil && w.keepsListener(ctx, spec) {
		return false, nil
	}
	if err != nil {
		changed = w.HasProxied()
		if w.drop(ctx) != nil { // the configuration is broken: keep what runs
			return false, err
		}
		return changed, err
	}
	// For a spare server, the running one has the port.
	if c.Text != w.Unproxied().Text && !w.HasProxied() && !w.IsSpare(ctx) {
		err = checkVacant(ctx, spec.Listen, 0) // no process may have the port
	}
	if changed = w.Difference(c.Domain, c.Text) != ""; err == nil {
		err = w.Put(ctx, []vhost.Change{c})
	}
	if err != nil && w.keepsListener(ctx, spec) {
		return false, nil
	}
	if err != nil {
		return false, inOneLine(err)
	}
	return changed, w.RecordCovered()
}

// keepsListener reports whether the server has the listener for spec, and rejects its present files. It then keeps
// running with the old ones, so the balancer must keep using the listener. vhost.Review reports the rejection.
func (w webTLS) keepsListener(ctx context.Context, spec siteitem.ClientAddress) bool {
	return w.HasProxied() && w.HasPlanned(spec.Listen, spec.Balancers) && w.TestConfig(ctx) != nil
}

func (w webTLS) drop(ctx context.Context) error {
	return w.Put(ctx, []vhost.Change{w.Proxied(siteitem.ClientAddress{}.Listen, nil)})
}

// inOneLine returns an error with the web server's own message in its first line, which is all that the status of a
// profile keeps. Of nginx's output it uses only the fatal line, without its time and process.
func inOneLine(err error) error {
	if err == nil || !strings.Contains(err.Error(), "\n") {
		return err
	}
	text := strings.Join(strings.Fields(fault.Message(err)), " ")
	fatal := regexp.MustCompile(`\[emerg\] (?:\d+#\d+: )?(.+)`).FindStringSubmatch(err.Error())
	if fatal != nil {
		text = "nginx rejects the configuration: " + fatal[1]
	}
	return &fault.Error{Code: fault.CodeOf(err), Hint: fault.HintOf(err), Err: errors.New(text)}
}
