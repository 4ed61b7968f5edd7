// Package vhostimport turns hand-written virtual hosts of Apache or nginx into sites, for iwx-site import. Before it
// replaces one, it sends the same requests to the old and the new virtual host and compares the responses. Archives
// of accounts are imported by package migrate.
package vhostimport

import (
	"context"
	"slices"

	"iwx/lib/ops/sites"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/webconf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Options say what virtual hosts may lose when they become sites, as the flags of iwx-site import have it.
type Options struct {
	Template string   // of the sites
	Drop     []string // directives
	Open     []string // paths that are closed, and may be open; with a slash at the end, also all below
	Changed  bool     // answers may change although nobody is asked
	NewUser  bool     // regardless of the owner of the files
	Own      bool     // each site gets its own Apache
	Unasked  bool     // nobody sees the plan before it is carried out
}

// Importer plans which virtual hosts that iwx has not made become sites.
type Importer struct {
	Existing *webconf.Served
	Chosen   []*Candidate // those that were named, or all

	editor  *sites.Editor
	ctx     context.Context
	options Options
	all     []*Candidate
	users   *account.Database
}

// New reads the existing virtual hosts of the manager's web server, which must not be nil. It chooses those
// that serve the domains, or all if there are no domains. It fails if no virtual host serves one of the
// domains.
func New(ctx context.Context, editor *sites.Editor, domains []string, o Options) (*Importer, error) {
	existing, err := editor.Web.Existing()
	if err != nil {
		return nil, err
	}
	i := &Importer{Existing: existing, editor: editor, ctx: ctx, options: o, users: account.Accounts{Root: editor.Root}.Database()}
	return i, i.choose(domains)
}

// choose makes a candidate of each virtual host, and chooses those that serve the domains; all without domains.
func (i *Importer) choose(domains []string) error {
	i.all = lists.Map(i.Existing.Websites, func(f webconf.Website) *Candidate { return &Candidate{Website: f} })
	if len(domains) == 0 {
		i.Chosen = i.all
	}
	for _, domain := range domains {
		n := slices.IndexFunc(i.all, func(cand *Candidate) bool {
			return slices.ContainsFunc(cand.Names, func(name string) bool {
				parsed, err := site.ParseDomain(name)
				return err == nil && parsed == domain
			})
		})
		if serving := i.Existing.Serving(domain); n < 0 && serving != nil { // by a pattern
			for found := range i.Existing.Websites {
				if &i.Existing.Websites[found] == serving {
					n = found
				}
			}
		}
		if n < 0 {
			return fault.Hint(fault.New(fault.Failed, "%s has no virtual host for %s", i.editor.Web.Name, domain), "to list the virtual hosts: iwx-site import --dry-run")
		}
		i.Chosen = lists.AppendNew(i.Chosen, i.all[n])
	}
	return nil
}
