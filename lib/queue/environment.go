package queue

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/sys/lists"
)

// SearchPath is where every server looks for programs. It is the PATH of a root login on Debian.
const SearchPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// Environment returns the environment of a command on any server: the defaults, overridden by the inherited variables,
// overridden by the explicit ones. An inherited PATH only adds to SearchPath, so that cron's short one finds the same
// programs as a node does. tool is the path of one of iwx's programs, or ""; the others are found beside it.
func Environment(tool string, inherited []string, explicit ...string) (env []string) {
	standard := filepath.SplitList(SearchPath)
	if dir := filepath.Dir(tool); tool != "" && !slices.Contains(standard, dir) {
		standard = slices.Insert(standard, 0, dir)
	}
	own := searchDirs(inherited)
	isExtra := func(dir string) bool { return !slices.Contains(standard, dir) }
	front := 0
	for front < len(own) && !slices.Contains(filepath.SplitList(SearchPath), own[front]) {
		front++
	}
	path := "PATH=" + strings.Join(slices.Concat(own[:front], standard, lists.Filter(own[front:], isExtra)), ":")
	defaults := []string{
		"SHELL=/bin/sh",
		"LANG=C.UTF-8",
		"DEBIAN_FRONTEND=noninteractive", // Nobody could answer the questions of debconf(7) on a node.
		"DPKG_FORCE=confdef,confold",     // Nor those of dpkg(1), so files that an administrator has changed stay.
	}
	index := map[string]int{}
	for _, kv := range slices.Concat(defaults, inherited, []string{path}, explicit) {
		key, _, _ := strings.Cut(kv, "=")
		if i, isSet := index[key]; isSet {
			env[i] = kv
		} else {
			index[key], env = len(env), append(env, kv)
		}
	}
	return env
}

func searchDirs(env []string) (dirs []string) {
	for _, path := range lists.CutPrefix(env, "PATH=") {
		dirs = filepath.SplitList(path)
	}
	return dirs
}

// LookPath returns the program that a name stands for in the environment, or "". A name with a slash is not looked up.
func LookPath(name string, env []string) string {
	if strings.Contains(name, "/") {
		return name
	}
	for _, dir := range lists.Filter(searchDirs(env), filepath.IsAbs) {
		path := filepath.Join(dir, name)
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && info.Mode()&0o111 != 0 {
			return path
		}
	}
	return ""
}
