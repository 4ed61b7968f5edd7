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
	case siteitem.NameSharedFiles:
		return []vhost.Change{w.SharedFiles(spec.MountsNFS)}
	case siteitem.NameSelfTest:
		return []vhost.Change{w.SelfTest(spec.Dir)}
	}
	if spec.CDN != nil {
		return []vhost.Change{w.BehindCDN(spec.Balancers, spec.CDN)}
	}
	return []vhost.Change{w.Forwarded(spec.Balancers)}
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
