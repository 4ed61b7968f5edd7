package bind

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"

	"iwx/lib/sys/wait"
)

// membersLimit is how long the result of a transfer is reused. The next one notices if the manager refuses transfers.
const membersLimit = 5 * time.Minute

// lastMembers has the zones in the catalog that this process has transferred last.
var lastMembers struct {
	sync.Mutex
	version string // who asked whom, and the serial
	zones   []string
	age     func() time.Duration
}

// catalogMembers returns the zones in the manager's catalog. Every node asks several times a minute, and a transfer
// leaves two lines in the manager's log, so it is repeated only when the serial has changed.
func (s *Server) catalogMembers(ctx context.Context, manager *dnsConn) ([]string, error) {
	serial, err := manager.serial(ctx, Catalog)
	if err != nil {
		return nil, err
	}
	version := fmt.Sprintf("%s %s %d", s.Root, manager.at, serial)
	lastMembers.Lock()
	defer lastMembers.Unlock()
	if lastMembers.version == version && lastMembers.age() < membersLimit {
		return slices.Clone(lastMembers.zones), nil
	}
	records, err := manager.transfer(Catalog)
	if err != nil {
		return nil, err
	}
	var zones []string
	for _, record := range records {
		pointer, is := record.(*dns.PTR)
		if is && strings.HasSuffix(pointer.Hdr.Name, ".zones."+dns.Fqdn(Catalog)) {
			zones = append(zones, strings.TrimSuffix(pointer.Ptr, "."))
		}
	}
	lastMembers.version, lastMembers.zones, lastMembers.age = version, zones, wait.Stopwatch()
	return slices.Clone(zones), nil
}
