package mailserver

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/mail"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/systemd"
)

// The manager's rspamd signs the mail that leaves, and marks spam in what arrives. Postfix asks it as a milter.

// rspamd listens only on Unix sockets in Postfix's queue directory. On a TCP port, any site could have it sign a message,
// or read the history of all mail.
const (
	milterSocket     = "iwx-milter/socket"
	controllerSocket = "iwx-controller/socket"
)

// Controller returns the socket of rspamd's controller, to which the group mail may connect.
func (p Places) Controller() string { return filepath.Join(p.Queue, controllerSocket) }

// makeSocketDirs creates the directories that decide who can connect to rspamd.
func (s *server) makeSocketDirs(ctx context.Context) error {
	rspamd, err := host.LookupUser(ctx, "_rspamd")
	if err != nil {
		return err
	}
	for socket, client := range map[string]string{milterSocket: "postfix", controllerSocket: "mail"} {
		_, group, err := host.LookupGroup(ctx, client)
		if err != nil {
			return err
		}
		dir := filepath.Join(s.Queue, filepath.Dir(socket))
		if err := errors.Join(atomicfile.MkdirAll(dir, 0o750), os.Chown(dir, int(rspamd.UID), int(group))); err != nil {
			return err
		}
	}
	return nil
}

// Key returns the file with the key that signs the mail of a domain.
func (p Places) Key(domain string) string {
	return filepath.Join(p.Rspamd, "iwx", domain+".key")
}

// head begins the files that iwx writes into rspamd's configuration. All versions recognize them by mark.
const (
	mark = "# Made by iwx-mail(8): changes are overwritten."
	head = mark + " Put your own settings in override.d.\n"
)

// FilterConf returns the files of rspamd's configuration that iwx makes, by their names in local.d.
func FilterConf(p Places, s *Spec) map[string]string {
	var nodes strings.Builder
	for _, node := range s.Nodes {
		fmt.Fprintf(&nodes, "%q, ", node)
	}
	return map[string]string{
		"rspamd.lua": head + "-- Put your own Lua rules in rspamd.local.lua.\n" +
			fmt.Sprintf("local senders, counts, sent, permits, no_reply = %q, %q, %q, %q, %q\n", p.senders(), p.Counts, p.sent(), p.permits(), noReply) +
			policyRules + routeRules + classifierRules, // Lua skips a first line with #

		"dkim_signing.conf": head + "sign_condition = \"return function(task) return iwx_signature(task) end\";\n",

		// By default, a sender that the domain's own policy calls forged stays below the threshold for spam. A failed
		// SPF check alone still does, since many servers forward mail without SRS.
		"policies_group.conf": head + "symbols {\n  DMARC_POLICY_REJECT {\n    weight = 10.0;\n  }\n  DMARC_POLICY_QUARANTINE {\n    weight = 8.0;\n  }\n" +
			"  R_SPF_FAIL {\n    weight = 4.5;\n  }\n}\n",

		bayesFile: bayesConf,

		"worker-proxy.inc": head + fmt.Sprintf("bind_socket = \"%s mode=0666\";\ncount = %d;\nupstream \"local\" {\n  default = yes;\n  self_scan = yes;\n}\n",
			filepath.Join(p.Queue, milterSocket), localCapacity(true).Scanners()),
		"worker-controller.inc": head + fmt.Sprintf("bind_socket = \"%s mode=0666\";\n", p.Controller()),
		"worker-normal.inc":     head + "enabled = false;\n",

		// A larger message would pass unchecked.
		"options.inc": head + "local_addrs = [" + nodes.String() + "\"127.0.0.0/8\", \"::1\"];\n" + fmt.Sprintf("max_message = %d;\n", s.messageSize()+1<<20),

		// Refused, it would return from the node to a sender that is mostly forged.
		"actions.conf": head + "reject = null;\ngreylist = null;\n",
	}
}

// filterFiles returns the files of FilterConf that are not as they should be, with their paths.
func (s *server) filterFiles() map[string]string {
	files := map[string]string{}
	if s.filter {
		for name, text := range FilterConf(s.Places, s.spec) {
			if name == bayesFile && s.hasOwnBayes() {
				continue
			}
			if path := s.local(name); !hasContent(path, text) {
				files[path] = text
			}
		}
	}
	return files
}

func (p Places) local(name string) string { return filepath.Join(p.Rspamd, "local.d", name) }

// writeFilter writes the configuration of rspamd, and keeps what the administrator has in its place. A node has
// none: it may have been the manager.
func (s *server) writeFilter() (changed bool, err error) {
	if !s.filter {
		return s.removeFilter()
	}
	for _, name := range formerFiles() {
		found, err := s.restore(name)
		if changed = changed || found; err != nil {
			return changed, err
		}
	}
	for path, text := range s.filterFiles() {
		if is, err := os.ReadFile(path); err == nil && !strings.HasPrefix(string(is), mark) {
			if err := os.Rename(path, path+Former); err != nil {
				return true, err
			}
		}
		if err := atomicfile.WriteWithDir(path, []byte(text), 0o644); err != nil {
			return true, err
		}
		changed = true
	}
	return changed, nil
}

// formerFiles returns the files in local.d that only earlier versions wrote.
func formerFiles() []string { return []string{"ratelimit.conf", "external_relay.conf"} }

// restore puts the administrator's file back in the place of one of iwx in local.d, if there is one.
func (p Places) restore(name string) (found bool, err error) {
	path := p.local(name)
	if is, err := os.ReadFile(path); err != nil || !strings.HasPrefix(string(is), mark) {
		return false, nil
	}
	err = os.Rename(path+Former, path)
	if errors.Is(err, fs.ErrNotExist) {
		err = atomicfile.Remove(path)
	}
	return true, err
}

// removeFilter restores the former configuration of rspamd, and reports whether there is any of iwx.
func (p Places) removeFilter() (found bool, err error) {
	for _, name := range append(slices.Collect(maps.Keys(FilterConf(p, &Spec{}))), formerFiles()...) {
		restored, err := p.restore(name)
		if found = found || restored; err != nil {
			return found, err
		}
	}
	return found, errors.Join(os.RemoveAll(filepath.Dir(p.Key(""))), os.RemoveAll(p.Counts), os.RemoveAll(p.sent()),
		os.RemoveAll(p.permits()), p.giveUpTraining())
}

// writeKeys writes the keys, which rspamd reads when it signs.
func (s *server) writeKeys(ctx context.Context, keys map[string]string) error {
	_, group, err := host.LookupGroup(ctx, "_rspamd")
	if err != nil {
		return err
	}
	dir := filepath.Dir(s.Key(""))
	if err := atomicfile.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	present, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, file := range present {
		if domain, found := strings.CutSuffix(file.Name(), ".key"); found && keys[domain] == "" {
			err = errors.Join(err, atomicfile.Remove(s.Key(domain)))
		}
	}
	for domain, key := range keys {
		if !hasContent(s.Key(domain), key) {
			err = errors.Join(err, atomicfile.WriteAs(s.Key(domain), []byte(key), 0o640, 0, int(group)))
		}
	}
	return err
}

const filterUnit = "rspamd.service"

// startFilter has rspamd run, if it is installed. After a change of its configuration it starts again; else a
// running one goes on, which may need a minute until it answers for the first time.
func startFilter(ctx context.Context, changed bool) error {
	if !mail.HasFilter() {
		return nil
	}
	err := systemd.KeepRunning(ctx, filterUnit)
	if err == nil && changed {
		err = systemd.Do(ctx, "restart", filterUnit)
	}
	return fault.Hint(err, "journalctl -u %s", filterUnit)
}

// answers reports whether rspamd runs.
func (s *server) answers(ctx context.Context) bool {
	return sockets.TryDial(ctx, "unix", filepath.Join(s.Queue, milterSocket), 0) == nil
}
