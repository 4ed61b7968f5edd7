package bind

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"iwx/lib/dns/dnsitem"
	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// fileChanges is a change of the files that named reads.
type fileChanges struct {
	write   []write
	conf    bool     // the configuration changes
	fresh   []string // zones that named does not know yet
	changed []string // zones whose text changes
	gone    []string // zones that named serves no longer
	catalog bool     // the catalog changes
	pending bool     // named has not been notified of an earlier change
	loaded  bool     // named has loaded the configuration; set by apply
}

// write writes a file, or removes it.
type write struct {
	path   string
	text   string
	mode   fs.FileMode
	zone   string  // the zone whose file it is; "" for the configuration and the catalog
	signer *Signer // signs the text before it is written
	remove bool
}

// empty reports whether there is nothing to do.
func (p *fileChanges) empty() bool { return len(p.write) == 0 && !p.pending }

// String describes the plan in a few words; "" if it is empty.
func (p *fileChanges) String() string {
	if p.empty() {
		return ""
	}
	var parts []string
	for _, part := range []struct {
		verb  string
		zones []string
	}{{"serve", p.fresh}, {"change", p.changed}, {"drop", p.gone}} {
		switch n := len(part.zones); {
		case n == 1:
			parts = append(parts, part.verb+" the zone "+part.zones[0])
		case n > 1:
			parts = append(parts, fmt.Sprintf("%s %d zones", part.verb, n))
		}
	}
	if p.conf {
		parts = append(parts, "configure BIND")
	}
	if p.catalog {
		parts = append(parts, "update the catalog zone")
	}
	if parts == nil {
		return "notify BIND of the changes"
	}
	return strings.Join(parts, ", ")
}

// file plans to write a file, unless it has that text and mode already. It reports whether the file will
// change.
func (p *fileChanges) file(path, text string, mode fs.FileMode) (bool, error) {
	info, err := os.Stat(path)
	if err == nil && info.Mode().Perm() == mode {
		if content, err := atomicfile.ReadText(path); err != nil || content == text {
			return false, err
		}
	}
	p.write = append(p.write, write{path: path, text: text, mode: mode})
	return true, nil
}

// remove plans to remove a file.
func (p *fileChanges) remove(path string) { p.write = append(p.write, write{path: path, remove: true}) }

// text returns the text that a file has with the plan.
func (p *fileChanges) text(path string) (string, error) {
	for _, w := range p.write {
		if w.path == path {
			return w.text, nil
		}
	}
	return atomicfile.ReadText(path)
}

// edit plans to replace the text of one of the administrator's files with the result of change, and keeps
// its mode. It builds on an earlier edit of the same file.
func (p *fileChanges) edit(path string, change func(text string) string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	text, err := p.text(path)
	if err != nil {
		return err
	}
	if changed := change(text); changed != text {
		p.write = slices.DeleteFunc(p.write, func(w write) bool { return w.path == path })
		p.write = append(p.write, write{path: path, text: changed, mode: info.Mode().Perm()})
		p.conf = true
	}
	return nil
}

// configure plans the two configuration files of iwx, and the lines in the administrator's files that
// include them. conf has the statements for the top level. render returns the statements for within options,
// given the options that the administrator has set.
func (s *Server) configure(p *fileChanges, conf string, render func(options) string) error {
	o, err := s.readOptions()
	if err != nil {
		return err
	}
	text := render(o)
	for _, option := range o.local { // named listens only at loopback, the default on Enterprise Linux
		text += option + " { any; };\n"
	}
	if o.names["catalog-zones"] && strings.Contains(text, "catalog-zones") {
		return fault.Hint(fault.New(fault.Failed, "%s already has a catalog-zones statement, and BIND allows only one", o.file),
			"remove it from %s, or disable DNS management with dns.provider = \"none\"", o.file)
	}
	if o.file == "" {
		conf += "options {\n" + includeLine(s.options()) + "};\n"
	}
	for _, f := range []write{{path: s.ours(), text: conf}, {path: s.options(), text: text}} {
		changes, err := p.file(f.path, f.text, 0o640) // they hold the key: named reads them by its group
		if err != nil {
			return err
		}
		p.conf = p.conf || changes
	}
	if o.file != "" && o.includedBy[s.options()] == "" {
		err := p.edit(o.file, func(text string) string { return withLine(text, includeLine(s.options()), o.inside) })
		if err != nil {
			return err
		}
	}
	if o.includedBy[s.ours()] != "" {
		return nil
	}
	return p.edit(s.include, func(text string) string { return withLine(text, includeLine(s.ours()), len(text)) })
}

// planPrimary returns the changes of files that make the manager's BIND serve primary: configuration, zone
// files and catalog. It leaves out a zone for which the administrator has a statement, since BIND accepts no
// second one. A refused zone keeps its file, or is left out if it has none.
func (s *Server) planPrimary(ctx context.Context, primary *Primary) (*fileChanges, error) {
	p := &fileChanges{pending: atomicfile.Exists(s.pendingFile())}
	list, err := s.statements()
	if err != nil {
		return nil, err
	}
	byHand := lists.Set(lists.Map(list, func(st statement) string { return st.zone() }))
	want := *primary
	refused := func(z Zone) bool { return primary.Refused[z.Name] != "" }
	want.Zones = slices.DeleteFunc(slices.Clone(primary.Zones), func(z Zone) bool {
		return byHand[z.Name] || refused(z) && !atomicfile.Exists(s.zoneFile(z.Name))
	})
	for _, z := range want.Zones {
		if err := checkName(z.Name); err != nil {
			return nil, err
		}
	}
	if err := s.configure(p, s.primaryConf(&want), func(o options) string {
		// A batch of zones reaches the nodes in seconds: by default, named sends 20 notifies a second.
		return heading + o.notSetAlready("notify-rate 500;", "transfers-out 100;")
	}); err != nil {
		return nil, err
	}
	configured := sync.OnceValue(s.configuredFiles)
	for _, z := range append(want.Zones, want.catalog()) {
		if refused(z) || z.Text == nil {
			continue
		}
		path := s.zoneFile(z.Name)
		old, err := atomicfile.ReadText(path)
		if err == nil && old == "" && configured()[path] { // The file is lost, but named may still serve the zone.
			old, err = s.servedSOA(ctx, z.Name)
		}
		if err != nil {
			return nil, err
		}
		text := z.nextText(old, s.Now())
		changes, err := p.file(path, text, 0o644)
		if err != nil {
			return nil, err
		}
		switch {
		case !changes:
			continue
		case z.Name == Catalog:
			p.catalog = true
			continue
		case old != "":
			p.changed = append(p.changed, z.Name)
		default:
			p.fresh = append(p.fresh, z.Name)
		}
		planned := &p.write[len(p.write)-1]
		if planned.zone = z.Name; text != old { // Otherwise only the mode changes, and the signatures are there.
			planned.signer = z.Signer
		}
	}
	s.planRemoval(p, want.Zones)
	return p, nil
}

// configuredFiles returns the paths of the zone files that our present configuration names.
func (s *Server) configuredFiles() map[string]bool {
	conf, _ := atomicfile.ReadText(s.ours()) // An error is reported when the configuration is planned.
	files := map[string]bool{}
	for _, rest := range strings.Split(conf, `file "`)[1:] {
		path, _, _ := strings.Cut(rest, `"`)
		files[path] = true
	}
	return files
}

// servedSOA returns a stand-in for a lost zone file: an SOA record with the serial that named serves, which the next one
// must exceed. It returns "" if named is not running or does not serve the zone.
func (s *Server) servedSOA(ctx context.Context, zone string) (string, error) {
	serial, err := s.ownSerial(ctx, zone, dnsitem.Key{})
	if failure, is := errors.AsType[*net.OpError](err); is && failure.Op == "dial" || isUnserved(err) {
		return "", nil
	}
	return fmt.Sprintf("@ 0 SOA . . %d 0 0 0 0\n", serial), s.unanswered(err)
}

// planRemoval plans to remove all zone files except the catalog's and those of the zones in kept.
func (s *Server) planRemoval(p *fileChanges, kept []Zone) {
	keep := lists.Set(lists.Map(kept, func(z Zone) string { return fileName(z.Name) }))
	keep[fileName(Catalog)] = true
	files, _ := site.FileNames(s.zones) // none if the directory cannot be read
	files = slices.DeleteFunc(files, func(file string) bool { return keep[file] || !strings.HasSuffix(file, zoneSuffix) })
	slices.Sort(files)
	for _, file := range files {
		p.gone = append(p.gone, strings.TrimSuffix(file, zoneSuffix))
		p.remove(s.zones + "/" + file)
	}
}

// planSecondary plans what a secondary needs.
func (s *Server) planSecondary(want *dnsitem.Secondary) (*fileChanges, error) {
	p := &fileChanges{pending: atomicfile.Exists(s.pendingFile())}
	list, err := s.statements()
	if err != nil {
		return nil, err
	}
	conf := s.renderSecondary(secondaryConf, want)
	if !definesLists(list) {
		conf += emptyLists
	}
	return p, s.configure(p, conf, func(o options) string {
		// A node fetches a batch of zones in seconds: by default, named asks for 20 a second and
		// fetches 2 at a time.
		return heading + o.notSetAlready(fmt.Sprintf("allow-notify { key %q; };", want.Key.Name), "serial-query-rate 500;", "transfers-per-ns 20;", "transfers-in 50;") +
			s.renderSecondary(secondaryCatalog, want)
	})
}

// apply writes the planned files, has BIND check the configuration, and has named load it. If the
// check fails, it restores all files but those of zones. A marker file exists until named has loaded
// everything, so that the next call completes an interrupted one.
func (s *Server) apply(ctx context.Context, p *fileChanges) error {
	if err := atomicfile.Write(s.pendingFile(), nil, 0o600); err != nil {
		return err
	}

	// Write the zone files first. BIND has checked them, so they stay whatever happens next, and the next
	// call need not write thousands again.
	var zones []atomicfile.New
	for _, w := range p.write {
		if w.zone == "" {
			continue
		}
		file, err := s.file(w)
		if err != nil {
			return err
		}
		zones = append(zones, file)
	}
	if err := atomicfile.WriteAll(zones); err != nil {
		return err
	}

	// Write the other files, each with a record of how to undo that, and check the configuration.
	var undo []write
	mayHaveLoaded := false // named completes a command also if rndc is ended
	err := func() error {
		for _, w := range p.write {
			if w.zone != "" {
				continue
			}
			former := write{path: w.path, remove: true}
			info, err := os.Stat(w.path)
			if err == nil {
				former.remove, former.mode = false, info.Mode().Perm()
				former.text, err = atomicfile.ReadText(w.path)
			}
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
			undo = append(undo, former)
			if err := s.put(w); err != nil {
				return err
			}
		}
		if !p.conf && !p.pending {
			return nil // named reads no configuration
		}
		// named checks a configuration before it loads it, and keeps the former one if that fails. With thousands
		// of zones, a second check takes long, so named-checkconf only explains a failure.
		if p.catalog && !p.pending {
			if _, err := s.ask(ctx, "reconfig"); err == nil {
				p.loaded = true
				return nil
			}
			mayHaveLoaded = true
		}
		_, err := s.Command(ctx, "named-checkconf", s.config)
		if failure := (*programError)(nil); errors.As(err, &failure) && ctx.Err() == nil && !failure.killed() {
			mayHaveLoaded = false
			return fault.Hint(fault.New(fault.Failed, "BIND's configuration is not valid and was left unchanged: named-checkconf: %s", failure),
				"named-checkconf %s", s.config)
		}
		return err
	}()
	if err != nil {
		for _, w := range slices.Backward(undo) {
			err = errors.Join(err, s.put(w))
		}
		if !p.pending && zones == nil && !mayHaveLoaded {
			err = errors.Join(err, os.Remove(s.pendingFile()))
		}
		return err
	}
	if err := s.load(ctx, p); err != nil {
		return err
	}
	return os.Remove(s.pendingFile())
}

// put writes a file, or removes it.
func (s *Server) put(w write) error {
	if w.remove {
		return atomicfile.Remove(w.path)
	}
	f, err := s.file(w)
	if err != nil {
		return err
	}
	return atomicfile.WriteAs(f.Path, f.Data, f.Mode, f.UID, f.GID)
}

// file returns the path, content and owner with which to carry out a write. An existing file keeps its
// owner, and a new one gets named's group. It follows links: the administrator may keep the configuration
// elsewhere.
func (s *Server) file(w write) (f atomicfile.New, err error) {
	f = atomicfile.New{Path: w.path, Data: []byte(w.text), Mode: w.mode, UID: -1, GID: -1}
	if to, err := filepath.EvalSymlinks(w.path); err == nil {
		f.Path = to
	}
	if os.Geteuid() != 0 { // then named runs as this user
		return f, nil
	}
	if f.UID, f.GID, err = s.ownerOf(f.Path); err != nil {
		err = fmt.Errorf("%s: %w", f.Path, err)
	}
	return f, err
}

// ownerOf returns the owner and group of the file at path. If there is none, it returns -1 and named's
// group, which is that of the directory of the configuration.
func (s *Server) ownerOf(path string) (uid, gid int, err error) {
	if info, err := os.Stat(path); err == nil {
		st := info.Sys().(*syscall.Stat_t)
		return int(st.Uid), int(st.Gid), nil
	}
	info, err := os.Stat(s.dir)
	if err != nil {
		return 0, 0, err
	}
	return -1, int(info.Sys().(*syscall.Stat_t).Gid), nil
}
