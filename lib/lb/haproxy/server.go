package haproxy

import (
	"encoding/csv"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/lb"
)

// Commands that list the servers of all proxies: their states, and their connections (type 4 of "show
// stat"), which takes HAProxy several times as long.
const (
	showStates   = "show servers state"
	showSessions = "show stat -1 4 -1"
)

// realServer is a real server in a worker.
type realServer struct {
	key, addr netip.AddrPort
	name      string // of the server in HAProxy
	id        int    // with showStates
	weight    int    // with showStates
	maint     bool   // with showStates: in maintenance, so that it gets no new connections
	sessions  int    // with showSessions
	total     uint64 // with showSessions
}

// deletedWeight is the weight of a deleted server. HAProxy cannot remove a server that has connections, so it
// stays in maintenance with this weight until they end. A drained server is in maintenance with weight
// 0: in the state that HAProxy calls drain, persistent clients would still connect.
const deletedWeight = 1

// isDeleted reports whether the server was deleted.
func (s *realServer) isDeleted() bool { return s.maint && s.weight != 0 }

// retireCommands returns the commands that mark the server as deleted.
func (s *realServer) retireCommands() string {
	return fmt.Sprintf("set server %s state maint; set server %s weight %d", s.path(), s.path(), deletedWeight)
}

// reported converts the server to an lb.Real. It takes the name and flags from the name in HAProxy,
// NAME_ADDRESS[_local][_proxy]. A server in maintenance has weight 0.
func (s *realServer) reported() lb.Real {
	name, proxy := strings.CutSuffix(s.name, proxyMark)
	name, local := strings.CutSuffix(name, localMark)
	name, _, _ = strings.CutLast(name, "_")
	real := lb.Real{Name: name, Local: local, Proxy: proxy}
	if !s.maint {
		real.Weight = s.weight
	}
	return real
}

// path returns the name of the server in commands.
func (s *realServer) path() string { return proxyName(s.key) + "/" + s.name }

// Ends of the names of servers: of the manager itself, and of those that expect the PROXY protocol.
const (
	localMark = "_local"
	proxyMark = "_proxy"
)

// serverName returns the name of a server in HAProxy, "web2_192.0.2.12:80".
func serverName(addr netip.AddrPort, real lb.Real) string {
	name := real.Name + "_" + withoutBrackets(addr)
	if real.Local {
		name += localMark
	}
	if real.Proxy {
		name += proxyMark
	}
	return name
}

// proxyName returns the name of a virtual service in HAProxy.
func proxyName(key netip.AddrPort) string { return withoutBrackets(key) }

// withoutBrackets writes an address without the brackets of IPv6, which are not allowed in names.
func withoutBrackets(addr netip.AddrPort) string {
	return addr.Addr().String() + ":" + strconv.Itoa(int(addr.Port()))
}

// parsePlain parses ADDRESS:PORT, where an IPv6 address has no brackets.
func parsePlain(text string) (netip.AddrPort, error) {
	cut := strings.LastIndex(text, ":")
	if cut < 0 {
		return netip.AddrPort{}, fmt.Errorf("%q is not a valid address and port", text)
	}
	addr, err := netip.ParseAddr(text[:cut])
	if err != nil {
		return netip.AddrPort{}, err
	}
	port, err := strconv.ParseUint(text[cut+1:], 10, 16)
	return netip.AddrPortFrom(addr, uint16(port)), err
}

// parseStates reads the answer to showStates: the version of the format, a line with the names of the
// columns, "# be_id be_name srv_id srv_name …", and a line for each server. It skips servers whose names
// are not ours.
func parseStates(text string) ([]realServer, error) {
	version, text, _ := strings.Cut(strings.TrimSpace(text), "\n")
	head, text, _ := strings.Cut(text, "\n")
	if version != "1" || !strings.HasPrefix(head, "# be_id ") {
		return nil, fmt.Errorf("haproxy's servers: %.80q", version+"\n"+head)
	}
	names := strings.Fields(head)[1:]
	var list []realServer
	for line := range strings.Lines(text) {
		row := strings.Fields(line)
		value := func(column string) string { return valueOf(names, row, column) }
		s, ours := parseName(value("be_name"), value("srv_name"))
		weight, err := strconv.Atoi(value("srv_uweight"))
		admin, err2 := strconv.Atoi(value("srv_admin_state"))
		if ours && err == nil && err2 == nil {
			s.id, _ = strconv.Atoi(value("srv_id"))
			s.weight, s.maint = weight, admin&adminMaint != 0
			list = append(list, s)
		}
	}
	return list, nil
}

// adminMaint has the bits of srv_admin_state for maintenance: by a command, because of another server,
// and by name resolution (management guide, "show servers state"). The bit for maintenance in the
// configuration does not count: it stays set.
const adminMaint = 0x01 | 0x02 | 0x20

// parseSessions reads the answer to showSessions: comma-separated values below the names of the columns,
// "# pxname,svname,…". It skips servers whose names are not ours.
func parseSessions(text string) ([]realServer, error) {
	r := csv.NewReader(strings.NewReader(strings.TrimPrefix(strings.TrimSpace(text), "# ")))
	r.FieldsPerRecord, r.ReuseRecord = -1, true
	names, err := r.Read()
	if err != nil || names[0] != "pxname" {
		return nil, fmt.Errorf("haproxy's statistics: %.80q", text)
	}
	names = slices.Clone(names)
	var list []realServer
	for {
		row, err := r.Read()
		if err == io.EOF {
			return list, nil
		}
		if err != nil {
			return nil, fmt.Errorf("haproxy's statistics: %w", err)
		}
		if s, ours := parseName(valueOf(names, row, "pxname"), valueOf(names, row, "svname")); ours {
			s.sessions, _ = strconv.Atoi(valueOf(names, row, "scur"))
			s.total, _ = strconv.ParseUint(valueOf(names, row, "stot"), 10, 64)
			list = append(list, s)
		}
	}
}

// valueOf returns the value in a column of a row below names, "" if the column is missing.
func valueOf(names, row []string, column string) string {
	if i := slices.Index(names, column); i >= 0 && i < len(row) {
		return row[i]
	}
	return ""
}

// parseName returns the server for the names of a proxy, VIP:PORT, and of its server,
// NAME_ADDRESS:PORT[_local][_proxy]. ours is false if the names have another form.
func parseName(proxy, name string) (s realServer, ours bool) {
	s.name = name
	name = strings.TrimSuffix(strings.TrimSuffix(name, proxyMark), localMark)
	var err, err2 error
	s.key, err = parsePlain(proxy)
	s.addr, err2 = parsePlain(name[strings.LastIndex(name, "_")+1:])
	return s, err == nil && err2 == nil
}
