package ownphp

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"iwx/lib/converge/storage"
	"iwx/lib/site/running"
	"iwx/lib/sys/atomicfile"
)

// dropInName sorts first, so that the drop-in never overrides one of the administrator. The packages' scripts know it too.
const dropInName = "00-iwx-locks.conf"

const dropInText = `# Written by iwx, so that the nodes see this service's file locks. See LOCKS in iwx-storage(7).
[Unit]
Wants=iwx-locks.service
After=iwx-locks.service

[Service]
ExecStart=
ExecStart=%s --filter=%%n -- %s
SyslogIdentifier=%s
`

func (u Unit) dropIn() string {
	return filepath.Join("/", u.root, storage.UnitDir, u.service()+".d", dropInName)
}

// files returns the unit's own file, and the drop-ins that are not iwx's.
func (u Unit) files() (main string, dropIns []string) {
	for _, dir := range []string{storage.UnitDir, "/run/systemd/system", "/usr/local/lib/systemd/system", "/usr/lib/systemd/system"} {
		path := filepath.Join("/", u.root, dir, u.service())
		if main == "" && atomicfile.Exists(path) {
			main = path
		}
		found, _ := filepath.Glob(path + ".d/*.conf") // The pattern is valid.
		for _, file := range found {
			if filepath.Base(file) != dropInName {
				dropIns = append(dropIns, file)
			}
		}
	}
	return main, dropIns
}

// readSettings returns the values that a unit file assigns to each setting, in the syntax of systemd.syntax(7).
func readSettings(file string) (map[string][]string, error) {
	text, err := atomicfile.ReadText(file)
	if err != nil {
		return nil, err
	}
	settings := map[string][]string{}
	continued := ""
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";") {
			continue
		}
		if start, continues := strings.CutSuffix(line, `\`); continues {
			continued += start + " "
			continue
		}
		name, value, _ := strings.Cut(continued+line, "=")
		name = strings.TrimSpace(name)
		settings[name] = append(settings[name], strings.TrimSpace(value))
		continued = ""
	}
	return settings, nil
}

// startCommand returns the unit's ExecStart. It fails if putting the filter before that could do harm.
func (u Unit) startCommand() (string, error) {
	if atomicfile.Exists(filepath.Join("/", u.root, "sys/fs/selinux/class/process")) { // It appears with a policy.
		return "", errors.New("SELinux would no longer confine it")
	}
	main, dropIns := u.files()
	if main == "" {
		return "", errors.New("its unit file is missing")
	}
	var commands []string
	for _, file := range append([]string{main}, dropIns...) {
		settings, err := readSettings(file)
		if err != nil {
			return "", err
		}
		if settings["SystemCallFilter"] != nil { // It may kill a process that installs another filter.
			return "", fmt.Errorf("%s sets SystemCallFilter", file)
		}
		if file == main {
			commands = settings["ExecStart"]
		} else if settings["ExecStart"] != nil {
			return "", fmt.Errorf("%s sets ExecStart", file)
		}
	}
	if len(commands) != 1 || !strings.HasPrefix(commands[0], "/") {
		return "", fmt.Errorf("the ExecStart of %s is not one plain command", main)
	}
	return commands[0], nil
}

// wantedDropIn returns the text that the unit's drop-in should have, or "" if it must have none.
func (u Unit) wantedDropIn(libexec string) string {
	start, err := u.startCommand()
	if err != nil { // The watcher reports the reason.
		return ""
	}
	program := strings.Fields(start)[0]
	return fmt.Sprintf(dropInText, filepath.Join(libexec, running.Daemon), start, filepath.Base(program))
}

// writeDropIns brings the drop-ins up to date, and reports whether systemd has to read them again.
func writeDropIns(units []Unit, libexec string) (changed bool, err error) {
	for _, unit := range units {
		present, err := atomicfile.ReadText(unit.dropIn())
		if err != nil {
			return changed, err
		}
		wanted := unit.wantedDropIn(libexec)
		if wanted == present {
			continue
		}
		if err := putDropIn(unit.dropIn(), wanted); err != nil {
			return changed, err
		}
		changed = true
	}
	return changed, nil
}

// putDropIn writes a drop-in, or removes it if text is "".
func putDropIn(path, text string) error {
	if text != "" {
		return atomicfile.WriteWithDir(path, []byte(text), 0o644)
	}
	if err := atomicfile.Remove(path); err != nil {
		return err
	}
	_ = os.Remove(filepath.Dir(path)) // It stays if it has the administrator's own files.
	return nil
}

// removeDropIns removes all drop-ins, including those of programs that are no longer installed.
func removeDropIns(root string) (removed bool, err error) {
	files, _ := filepath.Glob(filepath.Join("/", root, storage.UnitDir, "*.service.d", dropInName)) // The pattern is valid.
	for _, file := range files {
		if err := putDropIn(file, ""); err != nil {
			return true, err
		}
	}
	return files != nil, nil
}
