package mailserver

import (
	"context"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/lists"
)

// In main.cf and master.cf, iwx owns single settings, and which ones depends on the role. All others are the
// administrator's. The copies that end in Former are never put back as a whole. They only say which value a setting
// returns to when iwx gives it up.

// postfixFiles are main.cf and master.cf.
type postfixFiles struct{ main, master cfFile }

// readPostfix reads the two files, or with the suffix Former their copies. A missing file counts as empty.
func (p Places) readPostfix(suffix string) (files postfixFiles, err error) {
	main, err := atomicfile.ReadText(filepath.Join(p.Postfix, "main.cf"+suffix))
	if err != nil {
		return files, err
	}
	master, err := atomicfile.ReadText(filepath.Join(p.Postfix, "master.cf"+suffix))
	return postfixFiles{parseMainCF(main), parseMasterCF(master)}, err
}

// writePostfix replaces those of the files that exist. main.cf comes last, because it shows the role.
func (p Places) writePostfix(suffix string, files postfixFiles) error {
	if err := rewrite(filepath.Join(p.Postfix, "master.cf"+suffix), files.master.String()); err != nil {
		return err
	}
	return rewrite(filepath.Join(p.Postfix, "main.cf"+suffix), files.main.String())
}

// rewrite replaces the text of a file if that exists, and keeps its owner and mode.
func rewrite(path, text string) error {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) || hasContent(path, text) {
		return nil
	}
	if err != nil {
		return err
	}
	uid, gid := atomicfile.Owner(info)
	return atomicfile.WriteAs(path, []byte(text), info.Mode().Perm(), uid, gid)
}

// configuredAs returns this server in the role that main.cf shows, which during a change of role is not yet that of
// its spec.
func (s *server) configuredAs(main cfFile) *server {
	spec, configured := *s.spec, *s
	relayed, _ := main.value("relay_domains")
	delivered, _ := main.value("virtual_mailbox_domains")
	switch {
	case strings.HasSuffix(relayed, ":"+s.Table("domains")):
		spec.HasMailboxes = false
	case strings.HasSuffix(delivered, ":"+s.Table("domains")):
		spec.HasMailboxes = true
	}
	configured.spec, configured.dovecot.Capacity = &spec, localCapacity(spec.HasMailboxes)
	return &configured
}

// roleSettings returns the settings that iwx owns only in this server's role.
func (s *server) roleSettings() cfFile {
	return parseMainCF(strings.Join(roleCF(s.Places, s.spec, s.tables, s.srs), "\n"))
}

// isOwnValue reports whether a value refers to a table or a service of iwx.
func (p Places) isOwnValue(value string) bool {
	return strings.Contains(value, filepath.Join(p.Postfix, "iwx")+"/") || strings.Contains(value, "private/iwx-")
}

// withoutRole returns main.cf without the settings that belong to this server's role.
func (s *server) withoutRole(main, original cfFile) cfFile {
	for _, key := range s.roleSettings().keys() {
		main = main.with(key, original)
	}
	conditional := append(s.replacements(), replacement{name: pauseSetting, by: pausedServices})
	for _, setting := range conditional {
		if value, _ := main.value(setting.name); value == setting.by {
			main = main.with(setting.name, original)
		}
	}
	greeting, _ := main.value("smtp_helo_name")
	if s.spec.HasMailboxes && slices.Contains(s.spec.Hosts, greeting) {
		main = main.with("smtp_helo_name", original)
	}
	return main
}

// withoutOwn returns the files with the administrator's settings alone.
func (s *server) withoutOwn(ctx context.Context, files, original postfixFiles) (postfixFiles, error) {
	main := s.withoutRole(files.main, original.main)
	for _, key := range parseMainCF(strings.Join(MainCF(s.Places, s.spec, s.tables, s.srs), "\n")).keys() {
		main = main.with(key, original.main)
	}
	shared := s.sharedSettings()
	before, err := s.originalValues(ctx, lists.Map(shared, func(setting sharedSetting) string { return setting.name })...)
	if err != nil {
		return files, err
	}
	for _, setting := range shared {
		value, isSet := main.value(setting.name)
		others := s.othersIn(value, setting)
		switch {
		case !isSet:
		case others == strings.Trim(before[setting.name], " ,"):
			main = main.with(setting.name, original.main)
		case others != value:
			main = main.with(setting.name, parseMainCF(setting.name+" = "+others))
		}
	}
	for _, key := range main.keys() { // Earlier versions had other settings, which would name files that are gone.
		if value, _ := main.value(key); s.isOwnValue(value) {
			main = main.with(key, original.main)
		}
	}

	master, services := files.master, MasterCF(s.Places, s.spec, s.tables, s.srs, s.filter)
	for _, key := range s.ownServices(master) {
		master = master.with(key, original.master)
	}
	for _, key := range rivals(original.master.String(), services) {
		if slices.Contains(original.master.keys(), key) {
			master = master.with(key, original.master)
		}
	}
	return postfixFiles{main, master}, nil
}

// ownServices returns the keys of iwx's entries in master.cf, also those from an earlier spec or version.
func (s *server) ownServices(master cfFile) []string {
	services := MasterCF(s.Places, s.spec, s.tables, s.srs, s.filter)
	return lists.Filter(master.keys(), func(key string) bool {
		entry := cfFile{}.with(key, master).String()
		isListener := strings.Contains(entry, "mail_name="+submissionName) || strings.Contains(entry, fallbackName)
		return services[key] != "" || strings.HasPrefix(key, "iwx-") || isListener
	})
}

// originalValues is values for the copy of main.cf.
func (p Places) originalValues(ctx context.Context, names ...string) (map[string]string, error) {
	dir, err := os.MkdirTemp("", "iwx-mail-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	text, err := os.ReadFile(filepath.Join(p.Postfix, "main.cf"+Former))
	if err != nil {
		return nil, err
	}
	err = os.WriteFile(filepath.Join(dir, "main.cf"), text, 0o600)
	if err != nil {
		return nil, err
	}
	err = Places{Postfix: dir}.backdate()
	if err != nil {
		return nil, err
	}
	out, err := command.Output(ctx, "postconf", append([]string{"-c", dir, "-x"}, names...)...)
	return parseValues(out), err
}

// saveDisplaced notes the administrator's values of the settings that this server's role is about to overwrite, such
// as a relayhost on a node, so that they apply in the other role. sameSpec says that this spec was applied last.
func (s *server) saveDisplaced(sameSpec bool) error {
	files, err := s.readPostfix("")
	if err != nil {
		return err
	}
	original, err := s.readPostfix(Former)
	if err != nil {
		return err
	}
	own := s.roleSettings()
	for _, key := range own.keys() {
		value, isSet := files.main.value(key)
		wanted, _ := own.value(key)
		formerManager := key == "relayhost" && !sameSpec && isManagerHop(value)
		if isSet && value != wanted && !s.isOwnValue(value) && !formerManager {
			original.main = original.main.with(key, files.main)
		}
	}
	return s.writePostfix(Former, original)
}

// isManagerHop reports whether a next hop has the form that Spec.relayhost returns.
func isManagerHop(hop string) bool {
	address, port, _ := strings.Cut(strings.TrimPrefix(hop, "["), "]:")
	_, err := netip.ParseAddr(address)
	return err == nil && (port == "25" || port == "587")
}

// dropNodeSettings removes the settings that a node has and the manager does not. The rest stays in place.
func (s *server) dropNodeSettings(ctx context.Context) error {
	files, err := s.readPostfix("")
	if err != nil {
		return err
	}
	original, err := s.readPostfix(Former)
	if err != nil {
		return err
	}
	node := s.configuredAs(files.main)

	// Bring the copies up to date first. The manager owns settings that were the administrator's until now.
	original, err = node.withoutOwn(ctx, files, original)
	if err != nil {
		return err
	}
	if err := s.writePostfix(Former, original); err != nil {
		return err
	}
	files.main = node.withoutRole(files.main, original.main)
	staying := MasterCF(s.Places, s.spec, s.tables, s.srs, s.filter)
	for _, key := range node.ownServices(files.master) {
		if staying[key] == "" {
			files.master = files.master.with(key, original.master)
		}
	}
	if err := s.writePostfix("", files); err != nil {
		return err
	}
	return s.backdate()
}

// releasePostfix removes all settings of iwx from Postfix, and then the copies. Repeating it is safe.
func (p Places) releasePostfix(ctx context.Context, spec *Spec) error {
	mainCF := filepath.Join(p.Postfix, "main.cf")
	if atomicfile.Exists(mainCF+Former) && atomicfile.Exists(mainCF) && hasPostfix() {
		if err := p.dropOwnSettings(ctx, spec); err != nil {
			return err
		}
		if err := atomicfile.Remove(mainCF + Former); err != nil {
			return err
		}
	}
	if atomicfile.IsMissing(mainCF + Former) {
		return atomicfile.Remove(filepath.Join(p.Postfix, "master.cf"+Former))
	}
	return nil // Postfix has been uninstalled, and the copies are left to the administrator.
}

func (p Places) dropOwnSettings(ctx context.Context, spec *Spec) error {
	files, err := p.readPostfix("")
	if err != nil {
		return err
	}
	original, err := p.readPostfix(Former)
	if err != nil {
		return err
	}
	values, err := p.values(ctx, "default_database_type")
	if err != nil {
		return err
	}
	s := &server{Places: p, spec: spec, tables: values["default_database_type"]}
	files, err = s.configuredAs(files.main).withoutOwn(ctx, files, original)
	if err != nil {
		return err
	}
	if err := p.writePostfix("", files); err != nil {
		return err
	}
	return p.backdate()
}
