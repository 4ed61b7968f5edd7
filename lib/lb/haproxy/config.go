package haproxy

import (
	"crypto/sha256"
	_ "embed"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"text/template"

	"iwx/lib/lb"
)

//go:embed haproxy.cfg.tmpl
var configuration string

var configurationTemplate = sync.OnceValue(func() *template.Template {
	quote := strings.NewReplacer(`\`, `\\`, ` `, `\ `, `"`, `\"`, `'`, `\'`, `#`, `\#`, `$`, `\$`).Replace // a path as one word, configuration manual §2.2
	return template.Must(template.New("haproxy.cfg").Funcs(template.FuncMap{"quote": quote}).Parse(configuration))
})

// Words that begin a line of the configuration.
const (
	serverWord  = "    server "
	peerLine    = serverWord + "iwx\n" // of the peers section: no real server
	markWord    = "    description "
	serviceWord = "# iwx "
)

// configText returns the configuration for the services of a table (HAProxy's configuration manual).
func (l layout) configText(table lb.Table) string {
	type virtual struct {
		lb.Virtual
		Key     netip.AddrPort
		Section string   // its name in HAProxy
		JSON    string   // a comment from which parseConfig gets the service back
		Table   string   // the section that remembers its clients
		Lines   []string // of its servers
	}
	var services []virtual
	bySite := false
	for _, key := range slices.SortedFunc(maps.Keys(table), netip.AddrPort.Compare) {
		v := table[key]
		line, _ := json.Marshal(serviceComment{key, v}) // cannot fail for these types
		s := virtual{Virtual: v, Key: key, Section: proxyName(key), Table: proxyName(key), JSON: string(line)}
		if owner := table[v.Clients]; owner.Persistence > 0 && owner.Clients == v.Clients { // Its port may be in use.
			s.Table = proxyName(v.Clients)
		}
		bySite = bySite || v.Scheduler == lb.BySite
		ids := lb.ServerIDs{}
		for _, addr := range slices.SortedFunc(maps.Keys(v.Servers), netip.AddrPort.Compare) {
			real := v.Servers[addr]
			line := serverName(addr, real) + " " + serverValues(addr, v, real)
			if hasIDs(v) {
				line += " id " + strconv.Itoa(ids.Take(real.Name))
			}
			if real.Weight == 0 {
				line += " disabled"
			}
			s.Lines = append(s.Lines, line)
		}
		services = append(services, s)
	}
	var b strings.Builder
	if err := configurationTemplate().Execute(&b, struct {
		User, Stats, States, Peer, Idle string
		Services                        []virtual
		BySite                          bool
		Slots                           int
	}{l.user, l.stats, l.states, l.peer, fmt.Sprintf("%.0fs", lb.IdleLimit.Seconds()), services, bySite, detourSlots}); err != nil {
		panic(err) // the template is wrong
	}

	// The mark, which a worker reports as its description, is a hash of what follows it. Servers do
	// not count: a running worker gets their changes over its socket.
	head, body, _ := strings.Cut(b.String(), "MARK\n")
	h := sha256.New()
	for line := range strings.Lines(body) {
		if !strings.HasPrefix(line, serverWord) || line == peerLine {
			h.Write([]byte(line))
		}
	}
	return head + hex.EncodeToString(h.Sum(nil)[:8]) + "\n" + body
}

// hasIDs reports whether the servers of a service need lb.ServerIDs. A consistent hash places each server by its ID, and
// HAProxy 2.6 gives overlapping places to those that are added at run time without one.
func hasIDs(v lb.Virtual) bool {
	return v.Scheduler == lb.BySite || v.Scheduler == "sh" || v.Clients.IsValid()
}

// Options of a server.
const (
	// HAProxy checks a new server, and then only once a day: package health does the checks. But after
	// three failed connections in a row, it checks the server at once, and one failure is enough. Failed
	// connections alone do not take a server out so soon: on an overloaded host, those to all servers are late
	// together.
	watch = " check inter 24h fastinter 50ms downinter 250ms rise 1 fall 2 observe layer4 error-limit 3 on-error sudden-death"

	// HAProxy keeps idle connections for later requests. That is the default for servers in the
	// configuration, but not for those added to a running worker, for which both values are 0.
	reuse = " pool-max-conn -1 pool-purge-delay 5s"
)

// serverValues returns the options that a server line and the command "add server" have in common.
func serverValues(addr netip.AddrPort, v lb.Virtual, real lb.Real) string {
	text := addr.String() + " weight " + strconv.Itoa(real.Weight) + watch
	if v.HTTP {
		text += reuse
	}
	if v.Proxy || real.Proxy {
		text += " send-proxy-v2"
	}
	if real.Proxy && v.RelayKey != "" {
		text += " proxy-v2-options unique-id"
	}
	return text
}

// serviceComment is a virtual service in a comment of the configuration.
type serviceComment struct {
	Key netip.AddrPort `json:"key"`
	lb.Virtual
}

// parseConfig returns the services of a configuration, without their servers. It reads them from the JSON
// comments that configText writes.
func parseConfig(text string) lb.Table {
	table := lb.Table{}
	for line := range strings.Lines(text) {
		var s serviceComment
		rest, found := strings.CutPrefix(line, serviceWord)
		if found && json.Unmarshal([]byte(rest), &s) == nil {
			table[s.Key] = s.Virtual
		}
	}
	return table
}

// markOf returns the mark in a configuration, "" if it has none.
func markOf(text string) string { return lineAfter(text, markWord) }
