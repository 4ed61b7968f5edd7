package haproxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/lb"
	"iwx/lib/sys/atomicfile"
)

// detourSlots is how many entries of spread.map divide a busy site's connections among the other servers.
const detourSlots = 32

// Route implements lb.Router. It maintains three maps beside the configuration, without a reload:
//
//	names.map      NAME DOMAIN
//	wildcards.map  .SUFFIX DOMAIN
//	spread.map     DOMAIN all, and for a busy site SLOT/SERVICE/DOMAIN SERVER
func (e *Engine) Route(ctx context.Context, routes lb.Routes, table lb.Table) error {
	e.changing.Lock()
	defer e.changing.Unlock()
	if routes.Sites != e.sites {
		var names, wildcards []string
		for name, domain := range routes.Sites.Domains {
			if suffix, wild := strings.CutPrefix(name, "*"); wild {
				wildcards = append(wildcards, suffix+" "+domain+"\n")
			} else {
				names = append(names, name+" "+domain+"\n")
			}
		}
		if err := cmp.Or(e.putMap(ctx, "names.map", names), e.putMap(ctx, "wildcards.map", wildcards)); err != nil {
			return err
		}
		e.sites = routes.Sites
	}
	var lines []string
	for domain, busy := range routes.Avoid {
		lines = append(lines, domain+" all\n")
		for key, v := range table {
			if v.Scheduler != lb.BySite || busy == nil {
				continue
			}
			for slot, server := range detours(v.Servers, busy) {
				lines = append(lines, fmt.Sprintf("%d/%s/%s %s\n", slot, proxyName(key), domain, server))
			}
		}
	}
	return e.putMap(ctx, "spread.map", lines)
}

// detours divides the slots by weight among the servers that are not busy. It returns nil if there are none.
func detours(servers map[netip.AddrPort]lb.Real, busy []string) (slots []string) {
	var shares []string
	for addr, real := range servers {
		if !slices.Contains(busy, real.Name) {
			shares = append(shares, slices.Repeat([]string{serverName(addr, real)}, real.Weight)...)
		}
	}
	slices.Sort(shares)
	for i := 0; i < detourSlots && len(shares) > 0; i++ {
		slots = append(slots, shares[i*len(shares)/detourSlots])
	}
	return slots
}

// putMap replaces a map in its file and, atomically, in the running worker.
func (e *Engine) putMap(ctx context.Context, name string, lines []string) error {
	// The first matching suffix wins, so longer keys come first.
	slices.SortFunc(lines, func(a, b string) int { return cmp.Or(strings.Index(b, " ")-strings.Index(a, " "), cmp.Compare(a, b)) })
	text := strings.Join(lines, "")
	if loaded, known := e.maps[name]; known && loaded == text {
		return nil
	}
	delete(e.maps, name)
	err := cmp.Or(atomicfile.MkdirAll(e.dir, 0o700), atomicfile.Write(filepath.Join(e.dir, name), []byte(text), 0o600), e.loadMap(ctx, name, lines))
	if err != nil && !errors.Is(err, errNotRunning) {
		return err
	}
	e.maps[name] = text
	return nil
}

// loadMap replaces a map in the running worker, if that uses it.
func (e *Engine) loadMap(ctx context.Context, name string, lines []string) error {
	answer, err := e.stats.ask(ctx, "prepare map "+name)
	version := infoField(answer, "New version created")
	if version == "" {
		return cmp.Or(err, answerError("prepare map "+name, answer, []string{"Unknown map"}))
	}
	const together = 64 // A command must fit into tune.bufsize, and a line has up to two domain names.
	for batch := range slices.Chunk(lines, together) {
		if err := e.stats.do(ctx, fmt.Sprintf("add map @%s %s <<\n%s", version, name, strings.Join(batch, ""))); err != nil {
			return err
		}
	}
	return e.stats.do(ctx, fmt.Sprintf("commit map @%s %s", version, name))
}
