// Package selftest lets a server find out whether it can serve a page. It requests one of iwx's own, which takes the
// same path as those of the sites: through the web server, iwx-sited and PHP to the share and the database. No
// customer's code is involved. What follows from the result is for lb.Judge to decide.
//
// The manager keeps the page in a directory beside the sites (Publish). Each server has a virtual host for it
// (vhost.Server.SelfTest), and a unit with a PHP-FPM for each version that its sites use.
package selftest

import (
	_ "embed"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
)

// nobody is the user and group that run the page. They exist on every server, and own no site.
const nobody = 65534

// Settings tell the page what else to test. They travel on the share, like a site's database.php, so the page tries
// a login only after the manager has created it.
type Settings struct {
	Database *Login    `json:"database,omitempty"`
	Sessions *Sessions `json:"sessions,omitempty"`
}

// Login is a database account without privileges.
type Login struct {
	Host     string `json:"host"`
	Port     string `json:"port"`
	User     string `json:"user"`
	Password string `json:"password"`
	TLS      bool   `json:"tls"`
}

// Sessions is the server that stores PHP's sessions.
type Sessions struct {
	Handler string `json:"handler"`
	Address string `json:"address"`
}

//go:embed page.php
var page string

// staticPage is the content of index.html.
const staticPage = "ok\n"

// Publish writes the page to dir, and its settings unless they are nil. It changes nothing that is already right. It
// does not create the parent of dir, which is missing only if the share is.
func Publish(dir string, settings *Settings) (err error) {
	scratch := filepath.Join(filepath.Dir(dir), site.SelfTestScratch)
	for _, d := range []struct {
		path  string
		owner int
	}{{dir, 0}, {scratch, nobody}} {
		if err := os.Mkdir(d.path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		if info, err := os.Lstat(d.path); err != nil || info.Mode() != fs.ModeDir|0o711 {
			if err := errors.Join(os.Lchown(d.path, d.owner, d.owner), os.Chmod(d.path, 0o711)); err != nil {
				return err
			}
		}
	}
	put := func(name, text string, mode fs.FileMode) {
		if old, _ := atomicfile.ReadText(filepath.Join(dir, name)); old != text {
			err = errors.Join(err, atomicfile.WriteAs(filepath.Join(dir, name), []byte(text), mode, 0, nobody))
		}
	}
	if settings != nil {
		text, _ := json.Marshal(settings) // It has only texts.
		put("settings.json", string(text), 0o640)
	}
	put("page.php", page, 0o644)
	put("index.html", staticPage, 0o644)
	return err
}
