package dnstool

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/certorder"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
)

// Limits of a provider. Its program and credentials are stored for each zone.
const (
	maxProgram     = 256 << 10
	maxCredentials = 64 << 10
	defaultWait    = 5 * time.Minute
	maxWait        = time.Hour
)

type providerListVerb struct{ cli.Output }

// Run lists the zones that have a provider, without the credentials.
func (v *providerListVerb) Run(c *cli.Context, server *local.Server) error {
	providers, err := server.Store.DNSProviders(c)
	if err != nil {
		return err
	}
	list := slices.SortedFunc(maps.Values(providers), func(a, b certorder.Provider) int { return strings.Compare(a.Zone, b.Zone) })
	return cli.Table[certorder.Provider]{Singular: "provider", Plural: "providers", Empty: "no providers yet: iwx-dns provider set cloudflare ZONE", Columns: []cli.Column[certorder.Provider]{
		{Name: "zone", Value: func(p certorder.Provider) any { return p.Zone }},
		{Name: "provider", Value: func(p certorder.Provider) any { return p.Name }},
		{Name: "propagation", Value: func(p certorder.Provider) any { return p.Wait }},
	}}.Write(c, v.Output, list)
}

type providerSetVerb struct {
	Credentials string        `placeholder:"FILE" complete:"file" help:"File with lines of NAME=VALUE, or - for standard input (default: keep the same program's, or prompt for Cloudflare's token)."`
	Propagation time.Duration `placeholder:"TIME" help:"Maximum time until the provider serves a new record (default: keep it, or 5m)."`
	Provider    string        `arg:"" complete:"file" help:"cloudflare, or the path of a program that creates records."`
	Zones       []string      `arg:"" name:"zone" complete:"provider-zone" help:"Zones at that provider."`
}

// Run stores the provider for each zone.
func (v *providerSetVerb) Run(c *cli.Context, server *local.Server) (err error) {
	if v.Propagation > maxWait {
		return fault.New(fault.Usage, "--propagation %s is longer than the limit of %s", human.Duration(v.Propagation), human.Duration(maxWait))
	}
	if err := parseZones(v.Zones); err != nil {
		return err
	}
	p := &certorder.Provider{Name: strings.ToLower(v.Provider)}
	if p.Name != certorder.Cloudflare {
		if p.Name, p.Program, err = readProgram(c, v.Provider); err != nil {
			return err
		}
	}
	providers, err := server.Store.DNSProviders(c)
	if err != nil {
		return err
	}
	former := providers[v.Zones[0]]
	isSame := !slices.ContainsFunc(v.Zones, func(zone string) bool {
		return providers[zone].Name != p.Name || !maps.Equal(providers[zone].Environment, former.Environment)
	})
	keep := v.Credentials == "" && (p.Name != certorder.Cloudflare || isSame && v.Propagation != 0)
	switch {
	case v.Credentials != "":
		text, source, err := c.ReadInput(v.Credentials, maxCredentials)
		if err != nil {
			return err
		}
		if err := p.SetCredentials(string(text)); err != nil {
			return fault.Errorf("%s: %w", source, err)
		}
	case !keep:
		token, err := c.ReadSecret("API token")
		if err := cmp.Or(err, p.SetCredentials(token)); err != nil {
			return err
		}
	}
	for _, zone := range v.Zones {
		own, before := *p, providers[zone]
		own.Wait = cmp.Or(v.Propagation, before.Wait, defaultWait)
		switch {
		case !keep:
		case before.Name == p.Name:
			own.Environment = before.Environment
		case len(before.Environment) > 0:
			c.Warnf("zone %s: the credentials of %s are deleted; if %s needs any, use --credentials", zone, before.Name, p.Name)
		}
		providers[zone] = own
	}
	if err := server.Store.SetDNSProviders(c, v.Zones, providers); err != nil {
		return err
	}
	server.Poke()
	c.Notef("stored the provider of %s; it is first used for the next certificate", human.JoinAtMost(v.Zones, 5))
	c.Hint("to try it now: iwx-site renew DOMAIN --force")
	return nil
}

// readProgram reads the administrator's program, and returns its absolute path.
func readProgram(c *cli.Context, name string) (path string, program []byte, err error) {
	if !strings.Contains(name, "/") {
		return "", nil, fault.Hint(fault.New(fault.Usage, "unknown provider %.50q", name), "specify cloudflare, or the path of a program, such as ./%s; see iwx-certificates(7)", name)
	}
	if path, err = filepath.Abs(name); err == nil {
		program, err = input.ReadFile(c, path, maxProgram)
	}
	if errors.Is(err, input.ErrTooLong) {
		return "", nil, fault.Hint(fault.New(fault.Usage, "%s is larger than %s", name, human.Size(maxProgram)), "iwx stores a copy, so specify a script that calls this program")
	} else if err != nil {
		return "", nil, fault.WithCode(err, fault.Usage)
	}
	if bytes.HasPrefix(program, []byte("\x7fELF")) {
		return path, program, nil
	}
	if program = input.Text(program); !bytes.HasPrefix(program, []byte("#!")) {
		return "", nil, fault.Hint(fault.New(fault.Usage, "%s is not a program", name), "begin a script with a line such as #!/bin/sh")
	}
	return path, bytes.ReplaceAll(program, []byte("\r\n"), []byte("\n")), nil
}

// parseZones brings the names of zones into their stored form.
func parseZones(zones []string) (err error) {
	for i := range zones {
		if zones[i], err = site.ParseDomain(zones[i]); err != nil {
			return err
		}
	}
	return nil
}

type providerDeleteVerb struct {
	Zones []string `arg:"" name:"zone" complete:"provider-zone" help:"Zones whose provider to forget."`
}

// Run forgets the providers of zones.
func (v *providerDeleteVerb) Run(c *cli.Context, server *local.Server) error {
	providers, err := server.Store.DNSProviders(c)
	if err := cmp.Or(err, parseZones(v.Zones)); err != nil {
		return err
	}
	for _, zone := range v.Zones {
		if _, has := providers[zone]; !has {
			return fault.Hint(fault.New(fault.Failed, "zone %s has no provider", zone), "iwx-dns provider list")
		}
	}
	if err := server.Store.SetDNSProviders(c, v.Zones, nil); err != nil {
		return err
	}
	server.Poke()
	c.Notef("deleted the provider of %s", human.JoinAtMost(v.Zones, 5))
	return nil
}
