package sites

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"
	"slices"

	"iwx/lib/cluster/pki"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/state"
)

// IDs makes the IDs of archives, of which no customer can work out another.
type IDs struct{ key []byte }

// ReadIDs returns the IDs of this cluster.
func ReadIDs(server *local.Server) (IDs, error) {
	key, err := os.ReadFile(pki.Store{Dir: server.PKI}.CAKeyFile())
	return IDs{key}, err
}

func (ids IDs) of(format string, args ...any) string {
	id := hmac.New(sha256.New, ids.key)
	fmt.Fprintf(id, format, args...)
	return fmt.Sprintf("iwx-%.16x", id.Sum(nil))
}

// OfExport returns the ID in the archives of a site's account.
func (ids IDs) OfExport(s *site.Site) string { return ids.of("archive of %s %d", s.User, s.UID) }

// OfCopy returns the ID under which a site is cloned to a domain.
func (ids IDs) OfCopy(original *site.Site, domain string) string {
	return ids.of("copy of %s %d at %s", original.User, original.CreatedAt.UnixNano(), domain)
}

// IsCopy reports whether the account of s was created by cloning a site to a domain.
func (ids IDs) IsCopy(s, original *site.Site, domain string) bool {
	return s.Origin == Origin(s.User, ids.OfCopy(original, domain))
}

// Origin identifies an account in later archives. One without an ID cannot be refreshed, since anyone could pose as it.
func Origin(user, id string) string {
	return fmt.Sprintf("%.16x", sha256.Sum256(fmt.Append(nil, user, " ", cmp.Or(id, rand.Text()))))
}

// A Copy is a site that was cloned from another.
type Copy struct{ Site, Original *site.Site }

// FindCopies returns the clones of some sites, even if either side has been renamed since.
func FindCopies(ctx context.Context, server *local.Server, originals []*site.Site) ([]Copy, error) {
	rows, err := server.Store.SitesWithOrigin(ctx)
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	formerDomains, err := server.Store.FormerDomains(ctx)
	if err != nil {
		return nil, err
	}
	ids, err := ReadIDs(server)
	if err != nil {
		return nil, err
	}
	var copies []Copy
	for _, s := range state.PresentSites(rows) {
		domains := append([]string{s.Domain}, formerDomains[s.User]...)
		for _, original := range originals {
			if slices.ContainsFunc(domains, func(domain string) bool { return ids.IsCopy(s, original, domain) }) {
				copies = append(copies, Copy{s, original})
				break
			}
		}
	}
	return copies, nil
}
