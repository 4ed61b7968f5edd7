// Package bind has BIND 9 serve the cluster's zones. The manager's named is their primary. Each node's is a
// secondary that follows a catalog zone (BIND 9 manual, "Catalog Zones"). TSIG signs transfers and notifies
// (RFC 8945).
//
// The package writes files of its own, and adds two lines to the administrator's configuration that
// include them. BIND checks everything before named serves it. A zone that is not valid stays
// as it was, and so does everything if the configuration is not.
//
// The manager's profile has an item of kind dns, with a digest of the settings and the number of the
// last change of a zone. To apply it, the manager renders the zones, and Serve writes them and has
// named load them. Follow sets up a node's named, and BIND does the rest.
//
// Package dns makes the zones. The statements are those of the BIND 9.18 reference manual, chapter 8.
package bind

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"iwx/lib/dns/dnsitem"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// Catalog is the name of the catalog zone: a domain that is nobody's, RFC 2606 §2.
const Catalog = "catalog.iwx.invalid"

// NodesName is the name of two lists in the manager's configuration: of the keys that may transfer
// zones, and of the nodes to notify. The administrator's own zones can use them too.
const NodesName = "iwx-nodes"

// Unit is named's under systemd, on Debian and on RHEL.
const Unit = "named.service"

// Zone is a zone of which the manager is the primary.
type Zone struct {
	Name string // without a final dot
	// Text renders the zone file, RFC 1035 §5, with a serial. The serial grows when something else
	// in the text changes. nil: the file stays as it is.
	Text   func(serial uint32) string
	Shift  uint32  // how far its serial is ahead of the time
	Signer *Signer // nil unless it is signed
}

// Primary describes what the manager's BIND serves.
type Primary struct {
	Zones       []Zone
	Refused     Refused  // of the Zones: without a valid Text
	Others      []string // zones that the administrator keeps in BIND by hand, and the nodes serve too
	Secondaries []dnsitem.Peer
	Key         dnsitem.Key // the manager's own
	Fault       string      // why some secondaries are missing; the zones are served anyway
}

// Server is the BIND of this server. Its methods block until the programs that they run have ended.
// Repeating them is safe. Only one may run at a time.
type Server struct {
	layout
	Root    string     // "" or the directory that stands for "/"
	Address netip.Addr // at which this server's named answers; zero: 127.0.0.1
	Now     func() time.Time
	// Command runs a program and returns its standard output.
	Command command.Func
	Systemd bool // systemd runs named

	catalogWait time.Duration // how long named may take to fetch the catalog for the first time
}

// layout has the paths of BIND, below the root.
type layout struct {
	config  string // named.conf(5)
	include string // the file that includes ours
	dir     string // of our configuration, which named reads
	zones   string // directory of the primary's zone files, which named reads
	copies  string // directory of a secondary's zone files, which named writes
	rndc    string // rndc.conf(5), if there is one
}

// Find returns the BIND that is installed below root, or nil if it has no named.conf. The caller sets
// Address and Systemd.
func Find(root string, now func() time.Time) *Server {
	below := func(p string) string { return filepath.Join("/", root, p) }
	f := host.FamilyOf(root).DNS
	l := layout{below(f.Config), below(f.Include), below(f.Dir), below(f.Zones), below(f.Copies), below(f.RNDC)}
	if !host.HasBIND(root) {
		return nil
	}
	if !atomicfile.Exists(l.include) {
		l.include = l.config
	}
	return &Server{layout: l, Root: root, Now: now, Command: Command, catalogWait: fetchLimit}
}

// Missing returns the error of a server without BIND.
func Missing() error {
	return fault.Hint(fault.New(fault.Failed, "BIND is not installed on this server"),
		"%s; or set dns.provider = \"none\" to disable DNS management", host.FamilyOf("").Install(host.BIND))
}

// The files of our configuration: statements that named.conf includes, and options.
func (s *Server) ours() string    { return filepath.Join(s.dir, "iwx.conf") }
func (s *Server) options() string { return filepath.Join(s.dir, "iwx.options") }

// pendingFile exists until named has loaded what was written.
func (s *Server) pendingFile() string { return filepath.Join(s.dir, "iwx.pending") }

// zoneFile returns the file of a zone.
func (s *Server) zoneFile(name string) string { return s.zones + "/" + fileName(name) }

// fileName returns the name of a zone's file. The names of RFC 2317 have a slash, and none has a %.
func fileName(zone string) string { return strings.ReplaceAll(zone, "/", "%") + zoneSuffix }

const zoneSuffix = ".zone"

// Serve makes the manager's BIND serve the zones in want, and no other zones of iwx. It returns the zones
// that are refused as invalid: these keep their former text, or are left out if they are new. On an error
// the configuration stays as it was, unless only notifying named has failed; the next call does that again.
func (s *Server) Serve(ctx context.Context, want *Primary) (Refused, error) {
	plan, err := s.Plan(ctx, want)
	if err != nil {
		return want.Refused, err
	}
	return plan.Serve(ctx)
}

// Plan has the changes that Server.Serve makes.
type Plan struct {
	Server  *Server
	Want    *Primary
	changes *fileChanges
}

// Plan returns what Serve would change.
func (s *Server) Plan(ctx context.Context, want *Primary) (*Plan, error) {
	changes, err := s.planPrimary(ctx, want)
	return &Plan{s, want, changes}, err
}

// String describes the changes in a few words; "" if there are none.
func (p *Plan) String() string { return p.changes.String() }

// Serve is Server.Serve without comparing the files again. Call it once, before anything else changes them.
func (p *Plan) Serve(ctx context.Context) (Refused, error) {
	s, want, changes := p.Server, p.Want, p.changes
	if changes.empty() {
		return want.Refused, nil
	}
	if err := s.checkVersion(ctx); err != nil {
		return nil, err
	}
	if err := atomicfile.MkdirAll(s.zones, 0o755); err != nil {
		return nil, err
	}
	texts := map[string]string{}
	for _, w := range changes.write {
		if w.zone != "" {
			texts[w.zone] = w.text
		}
	}
	refused, err := s.check(ctx, texts)
	if err == nil && len(refused) == 0 {
		refused, err = s.sign(ctx, changes)
	}
	if err != nil {
		return nil, err
	}
	if len(refused) > 0 { // plan again without them
		maps.Copy(refused, want.Refused)
		others := *want
		others.Refused = refused
		return s.Serve(ctx, &others)
	}
	return want.Refused, s.apply(ctx, changes)
}

// ServeZone is a quick form of Serve for a change of one existing zone, which the caller has checked with
// CheckZone. It returns false if the zone is new or unchanged, an earlier change is pending, or anything fails. The
// caller then uses Serve, which does the rest or returns the error.
func (s *Server) ServeZone(ctx context.Context, z Zone) bool {
	path := s.zoneFile(z.Name)
	old, err := atomicfile.ReadText(path)
	if err != nil || old == "" || atomicfile.Exists(s.pendingFile()) {
		return false
	}
	text := z.nextText(old, s.Now())
	if text == old {
		return false
	}
	changes := &fileChanges{write: []write{{path: path, text: text, mode: 0o644, zone: z.Name, signer: z.Signer}}, changed: []string{z.Name}}
	refused, err := s.sign(ctx, changes)
	return err == nil && len(refused) == 0 && s.apply(ctx, changes) == nil
}

// ZoneStamp identifies the state of a zone's file; "" if there is none.
func (s *Server) ZoneStamp(name string) string { return atomicfile.Stamp(s.zoneFile(name)) }

// Stamp identifies the state of our files, of those that include them, and of others. It does not read them. Of
// the zones it has the catalog, and which files there are; ZoneStamp has the rest.
func (s *Server) Stamp(others ...string) string {
	sum := sha256.New()
	for _, path := range append([]string{s.config, s.include, s.ours(), s.options(), s.pendingFile(), s.zones, s.zoneFile(Catalog)}, others...) {
		sum.Write(append([]byte(path), atomicfile.Stamp(path)...))
	}
	return string(sum.Sum(nil))
}

// Follow configures a node's BIND as a secondary of the manager, and has named load that. On an error the
// configuration stays as it was, unless only notifying named has failed.
func (s *Server) Follow(ctx context.Context, want *dnsitem.Secondary) error {
	p, err := s.planSecondary(want)
	if err != nil || p.empty() {
		return err
	}
	if err := s.checkVersion(ctx); err != nil {
		return err
	}
	if err := atomicfile.MkdirAll(s.copies, 0o770); err != nil {
		return err
	}
	// Let named's group write the copies of zones. Without root, named runs as this user.
	if os.Geteuid() == 0 {
		_, gid, err := s.ownerOf("")
		if err == nil {
			err = errors.Join(os.Chown(s.copies, -1, gid), os.Chmod(s.copies, 0o770))
		}
		if err != nil {
			return err
		}
	}
	return s.apply(ctx, p)
}

// FollowChange returns what Follow would change, "" for nothing.
func (s *Server) FollowChange(want *dnsitem.Secondary) (change string, err error) {
	p, err := s.planSecondary(want)
	if err != nil {
		return "", err
	}
	return p.String(), nil
}

// Leave removes the include lines, configuration files and zones of iwx from BIND. named goes on serving the
// administrator's zones. If these name the lists called NodesName, one file stays to define them, since BIND would
// reject its whole configuration otherwise.
func (s *Server) Leave(ctx context.Context) error {
	p := &fileChanges{pending: atomicfile.Exists(s.pendingFile())}
	o, err := s.readOptions()
	if err != nil {
		return err
	}
	list, err := s.statements()
	if err != nil {
		return err
	}
	unwanted := []string{s.ours(), s.options()}
	if usesLists(list) && !definesLists(list) && o.includedBy[s.ours()] != "" {
		unwanted = []string{s.options()}
		changes, err := p.file(s.ours(), heading+emptyLists, 0o640)
		if err != nil {
			return err
		}
		p.conf = changes
	}
	for _, path := range []string{o.includedBy[s.options()], o.includedBy[s.ours()], s.include} {
		if !atomicfile.Exists(path) {
			continue // it was removed, and our lines with it
		}
		if err := p.edit(path, func(text string) string { return s.withoutIncludes(text, unwanted) }); err != nil {
			return err
		}
	}
	for _, path := range unwanted {
		if atomicfile.Exists(path) {
			p.remove(path)
			p.conf = true
		}
	}
	if s.planRemoval(p, nil); p.empty() {
		return nil
	}
	if err := s.apply(ctx, p); err != nil {
		return err
	}
	return errors.Join(os.RemoveAll(s.zones), os.RemoveAll(s.copies))
}

// checkVersion fails if BIND is too old for what we write.
func (s *Server) checkVersion(ctx context.Context) error {
	const least = 16
	out, err := s.run(ctx, "named", "-v") // "BIND 9.18.49-1~deb12u3-Debian (Extended …"
	if err != nil {
		return err
	}
	version, _, _ := strings.Cut(strings.TrimPrefix(out, "BIND "), " ")
	major, rest, _ := strings.Cut(version, ".")
	minor, _, _ := strings.Cut(rest, ".")
	if n, err := strconv.Atoi(minor); major != "9" || err != nil || n < least {
		return fault.Hint(fault.New(fault.Failed, "BIND %s is installed, but 9.%d or newer is required", version, least), "upgrade the system, or disable DNS management: dns.provider = \"none\"")
	}
	return nil
}

// Stanza returns the statements that a zone kept by hand needs, so that the nodes can transfer it
// and are notified of changes.
func Stanza() string {
	return fmt.Sprintf("allow-transfer { %[1]q; }; also-notify { %[1]q; }; notify-delay 0;", NodesName)
}

// CheckAdoptable fails unless named serves a zone that the administrator keeps by hand, and lets the nodes
// transfer it. It tries a transfer with a node's key from current, the cluster's present configuration.
func (s *Server) CheckAdoptable(ctx context.Context, zone string, current *Primary) error {
	if err := checkName(zone); err != nil {
		return err
	}
	out, err := s.ask(ctx, "zonestatus", zone)
	if err != nil || !strings.Contains(out, "serial:") {
		return fault.Hint(fault.New(fault.Failed, "named is not serving the zone %s", zone), "add a zone statement to %s that contains: type primary; %s", s.include, Stanza())
	}
	keys := current.keys()
	c, err := s.dial(ctx, s.Address, keys[len(keys)-1]) // that of a node, if there is one
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := c.transfer(zone); err != nil {
		return fault.Hint(fault.New(fault.Failed, "named does not allow the nodes to transfer zone %s: %v", zone, err), "add this to the zone statement in BIND's configuration: %s", Stanza())
	}
	return nil
}

// CheckManualZoneTransfers fails unless all zones that are kept by hand for the nodes are CheckAdoptable.
func (s *Server) CheckManualZoneTransfers(ctx context.Context, want *Primary) error {
	for _, zone := range want.Others {
		if err := s.CheckAdoptable(ctx, zone, want); err != nil {
			return err
		}
	}
	return nil
}

// Notifies reports whether the statement of a zone kept by hand notifies the nodes. If not, they
// learn of changes only as often as its SOA record says.
func (s *Server) Notifies(zone string) (bool, error) {
	found, err := s.zoneStatement(zone)
	if err != nil || found == nil {
		return false, err
	}
	return slices.ContainsFunc(found.block, func(st statement) bool {
		return st.is("also-notify") && slices.ContainsFunc(st.block, func(member statement) bool { return member.is(NodesName) })
	}), nil
}

// ByHand reports whether the administrator has a statement of the zone. BIND accepts no second
// one.
func (s *Server) ByHand(zone string) (bool, error) {
	found, err := s.zoneStatement(zone)
	return found != nil, err
}
