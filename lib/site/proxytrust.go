package site

import (
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// ProxyTrust says how the web servers verify the certificate of an https proxy target. The zero value belongs to a
// site from an earlier version, whose target is not verified.
type ProxyTrust struct {
	Target string `json:"target"` // the Proxy that it applies to

	// Pinned is the target's self-signed certificate, in PEM. Without one, the target needs a certificate for the requested
	// name from an authority that the servers trust.
	Pinned string `json:"pinned,omitempty"`
	Name   string `json:"name,omitempty"` // a name in Pinned, since nginx insists on checking one
}

// ProxiesToHTTPS reports whether the site forwards its requests to an https target.
func (s *Settings) ProxiesToHTTPS() bool { return strings.HasPrefix(s.Proxy, "https://") }

// PinDigest returns the name of the file with the pinned certificate among those of sites, or "" if none is pinned.
func (t ProxyTrust) PinDigest() string {
	if t.Pinned == "" {
		return ""
	}
	return PairDigest([]byte(t.Pinned))
}

var pinnedName = input.Pattern(`^[\w.-]{0,253}$`)

// Check fails if the name, which the target has chosen, is not safe in the configuration of a web server.
func (t ProxyTrust) Check() error {
	if !pinnedName().MatchString(t.Name) || t.Pinned != "" && t.Name == "" {
		return fault.New(fault.Failed, "its name %.100q is not a host name", t.Name)
	}
	return nil
}
