package bind

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/dns/dnsitem"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// CheckOutside fails if a secondary outside the cluster does not answer, has an old version of a zone, or has none of
// them. It compares as many zones as it can within askLimit, beginning with those that changed last.
func (s *Server) CheckOutside(ctx context.Context, addr netip.Addr) error {
	const transferTime = time.Minute
	here, err := s.dial(ctx, s.Address, dnsitem.Key{})
	if err != nil { // The check of this server's own profile reports that.
		return nil
	}
	defer here.Close()
	there, err := s.dial(ctx, addr, dnsitem.Key{})
	if err != nil {
		return fault.Errorf("the secondary does not answer: %w", err)
	}
	defer there.Close()
	files, _ := filepath.Glob(s.zoneFile("*"))
	changed := map[string]time.Time{}
	for _, file := range files {
		if info, err := os.Stat(file); err == nil && file != s.zoneFile(Catalog) && wait.Since(info.ModTime(), s.Now()) > transferTime {
			changed[strings.ReplaceAll(strings.TrimSuffix(info.Name(), zoneSuffix), "%", "/")] = info.ModTime()
		}
	}
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	var lacks error
	hasAny := false
	for _, zone := range slices.SortedFunc(maps.Keys(changed), func(a, b string) int { return changed[b].Compare(changed[a]) }) {
		newest, err := here.serial(ctx, zone)
		if err != nil {
			continue
		}
		has, err := there.serial(ctx, zone)
		if err == nil && serialBefore(has, newest) {
			return fault.Errorf("the secondary has serial %d of zone %s instead of %d", has, zone, newest)
		}
		hasAny, lacks = hasAny || err == nil, cmp.Or(lacks, err)
	}
	if hasAny {
		return nil
	}
	return fault.Wrap(lacks, "the secondary has none of the zones")
}
