// Package autoconfig publishes the settings that mail clients look for on a domain's web site: Thunderbird's
// autoconfig, Outlook's autodiscover ([MS-OXDSCLI]) and a configuration profile for Apple Mail. They are files in the
// site, so every server answers, and no further name or certificate is needed.
package autoconfig

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/mail"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

//go:embed files
var files embed.FS

// mark is in every file of this package. A file without it belongs to the site's owner.
const mark = "Written by iwx-mail(8)"

// Names returns the web hosts at which clients look for the settings of a domain, or are told to.
func Names(domain string) []string {
	return []string{domain, "autoconfig." + domain, "autodiscover." + domain, mail.Host(domain)}
}

// Profile returns the path of a domain's profile for Apple Mail.
func Profile(domain string) string { return ".well-known/autoconfig/" + domain + ".mobileconfig" }

// Files returns the files for the site that serves a host among the Names of a domain, by their paths. Except for
// the profile, they are the same for all domains, which may share a site.
func Files(domain, host string, php bool) map[string][]byte {
	read := func(name string) []byte {
		text, _ := files.ReadFile("files/" + name) // it is embedded
		return text
	}
	uuid := func(of string) string { // stable, so that a new profile replaces the old one
		sum := sha256.Sum256([]byte(of + domain))
		return fmt.Sprintf("%X-%X-%X-%X-%X", sum[:4], sum[4:6], sum[6:8], sum[8:10], sum[10:16])
	}
	profile := strings.NewReplacer("@DOMAIN@", domain, "@HOST@", mail.Host(domain), "@ACCOUNT@", uuid("account"), "@PROFILE@", uuid("profile"))
	list := map[string][]byte{Profile(domain): []byte(profile.Replace(string(read("profile.mobileconfig"))))}
	switch host {
	case domain:
		list[".well-known/autoconfig/mail/config-v1.1.xml"] = read("config-v1.1.xml")
	case "autoconfig." + domain:
		list["mail/config-v1.1.xml"] = read("config-v1.1.xml")
	}
	// Outlook posts the address, and needs it back as the user name. Web servers pass a missing path to the index.php
	// of its directory.
	if php && (host == domain || host == "autodiscover."+domain) {
		list["autodiscover/index.php"], list["Autodiscover/index.php"] = read("autodiscover.php"), read("autodiscover.php")
	}
	return list
}

// Install writes files into the document root of a site, for the site's user. It leaves the owner's own files alone,
// and no link leads it out of the site. Repeating it is safe.
func Install(root string, s *site.Site, list map[string][]byte) error {
	top, err := os.OpenRoot(filepath.Join("/", root, s.Dir))
	if err != nil {
		return err
	}
	defer top.Close()
	relative, err := filepath.Rel(s.Dir, s.DocumentRoot())
	if err != nil {
		return err
	}
	documents, err := top.OpenRoot(relative)
	if err != nil {
		return err
	}
	defer documents.Close()
	var failed fault.List
	for _, name := range slices.Sorted(maps.Keys(list)) {
		if err := install(documents, name, list[name], int(s.UID)); err != nil {
			failed.Add(fault.Errorf("%s: %w", path.Join(s.DocumentRoot(), name), err))
		}
	}
	return failed.Join()
}

func install(dir *os.Root, name string, text []byte, uid int) error {
	if info, err := dir.Lstat(name); err == nil {
		var is []byte
		if info.Mode().IsRegular() && info.Size() < 1<<20 {
			is, _ = dir.ReadFile(name)
		}
		if bytes.Equal(is, text) {
			return nil
		}
		if !bytes.Contains(is, []byte(mark)) {
			return fault.Hint(errors.New("the site has its own file there"), "remove the file to let iwx replace it")
		}
	}
	parent := ""
	for part := range strings.SplitSeq(path.Dir(name), "/") {
		parent = path.Join(parent, part)
		err := dir.Mkdir(parent, 0o755)
		if err == nil {
			err = chownDir(dir, parent, uid)
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	next := name + "." + rand.Text()
	f, err := dir.OpenFile(next, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	if err = errors.Join(err, f.Chown(uid, uid), f.Sync(), f.Close()); err != nil {
		return errors.Join(err, dir.Remove(next))
	}
	return dir.Rename(next, name)
}

// chownDir changes the owner of a directory, and of nothing that the site's user has put in its place.
func chownDir(dir *os.Root, name string, uid int) error {
	sub, err := dir.OpenRoot(name)
	if err != nil {
		return err
	}
	defer sub.Close()
	return sub.Chown(".", uid, uid)
}
