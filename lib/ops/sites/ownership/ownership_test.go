package ownership

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/site"
)

const wordPressFallback = `require_once dirname(ABSPATH) . '/wp-config.php';`

func TestFind(t *testing.T) {
	type files = map[string]string // a text that begins with "-> " makes a link
	for _, c := range []struct {
		name, first, second string
		files               files
		edit                func(*site.Site)
		want                string // for the first site: own | shared | foreign | unassigned
	}{
		{"front controller", "home/public_html", "home/blog/public", files{
			"home/public_html/index.php":       `require __DIR__.'/../laravel/vendor/autoload.php';`,
			"home/laravel/vendor/autoload.php": "", "home/laravel/.env": "DB_DATABASE=ann_a", "home/blog/.env": "DB_DATABASE=ann_ab", "home/notes": "",
		}, nil, "database ann_a,home/laravel,home/public_html||database ann_ab,home/blog|home/notes"},
		{"common include", "home/a", "home/b", files{
			"home/a/index.php": `require dirname(__DIR__) . "/db.php";`, "home/b/index.php": `include('/home/ann/db.php');`,
			"home/db.php": `$db = 'ann_a';`, "home/b/error_log": "database: ann_ab", "home/a/old.php": "// $db = 'ann_ab';",
		}, nil, "home/a|database ann_a,home/db.php|home/b|database ann_ab"},
		{"one application with two roots", "home/app/front/web", "home/app/back/web", files{
			"home/app/composer.json": "", "home/app/main.php": `'dsn' => 'mysql:host=localhost;dbname=ann_a'`,
		}, nil, "home/app/front|database ann_a,home/app|home/app/back|database ann_ab"},
		{"releases", "home/app/current/public", "public_html", files{
			"home/app/current": "-> /home/ann/app/releases/7", "home/app/releases/7/public/up": "-> /home/ann/uploads", "home/uploads/a": "",
			"home/app/shared/.env": "DATABASE_URL=mysql://u:p@localhost/ann_a?x", "public_html/i.php": `require '../home/database-ann_ab.php';`,
		}, nil, "database ann_a,home/app,home/uploads||database ann_ab,public_html|"},
		{"links that lead nowhere", "home/loop", "home/out", files{"home/loop": "-> loop", "home/out": "-> ../.."},
			nil, "home/loop||home/out|database ann_a,database ann_ab"},
		{"redirect", "home/a/public", "home/a/public", files{"home/a/.env": "DB_NAME=ann_a"},
			func(s *site.Site) { s.Redirect = "https://b.example/" }, "||database ann_a,home/a|database ann_ab"},
		{"a worker's script", "home/a", "home/b", files{"home/a/x": "", "home/b/x": "", "home/bot/artisan": "", "home/bot/.env": "DB_NAME=ann_a"},
			func(s *site.Site) {
				s.Programs = []site.Program{{Command: []string{"/bin/php", "$HOME/bot/artisan", "work"}}}
			},
			"database ann_a,home/a,home/bot||home/b|database ann_ab"},
		{"the output of programs", "home/a", "home/b", files{
			"home/.iwx-programs/a.example.log": "dbname=ann_ab", "home/.iwx-programs/b.example.log": "", "home/.iwx-programs/b.example.log.1": "",
		}, nil, "home/.iwx-programs/a.example.log,home/a||home/.iwx-programs/b.example.log,home/.iwx-programs/b.example.log.1,home/b|" +
			"database ann_a,database ann_ab"},
		{"an include of another site's settings", "public_html", "public_html/b", files{
			"public_html/db.php": `$db = 'ann_a';`, "public_html/b/i.php": `require dirname(__DIR__) . '/db.php'; $db = 'ann_ab';`,
		}, nil, "database ann_a,public_html||database ann_ab,public_html/b|"},
		{"a link to another site's settings", "home/a", "home/b", files{"home/a/.env": "DB_NAME=ann_a", "home/b/.env": "-> ../a/.env"},
			nil, "home/a|database ann_a|home/b|database ann_ab"},
		{"WordPress with its settings above the root", "home/a", "home/b", files{
			"home/a/wp-load.php": wordPressFallback, "home/wp-config.php": `define('DB_NAME', 'ann_a');`,
			"home/b/wp-load.php": wordPressFallback, "home/b/wp-config.php": `define('DB_NAME', 'ann_ab');`,
		}, nil, "database ann_a,home/a,home/wp-config.php||database ann_ab,home/b|"},
		{"corrected", "home/a/public", "home/b", files{"home/a/.env": "DB_NAME=ann_a", "home/b/.env": "DB_NAME=ann_ab", "home/data/x": ""},
			func(s *site.Site) { s.AppDirs, s.AppDatabases = []string{"home/data"}, []string{"ann_ab"} },
			"database ann_ab,home/a/public,home/data||home/b|database ann_a,home/a/.env"},
	} {
		t.Run(c.name, func(t *testing.T) {
			first := site.Site{Domain: "a.example", Settings: site.Settings{Docroot: c.first}, Account: site.Account{OldHome: "/home/ann", Databases: []site.Database{{Name: "ann_a"}, {Name: "ann_ab"}}}}
			first.SetDir(t.TempDir())
			second := first
			if second.Domain, second.Docroot = "b.example", c.second; c.edit != nil {
				c.edit(&first)
			}
			writeFiles(t, first.Dir, c.files)
			for _, order := range [][]*site.Site{{&first, &second}, {&second, &first}} {
				m, err := Find(t.Context(), "", order, "")
				if err != nil {
					t.Fatal(err)
				}
				var parts []string
				for _, r := range []Relation{Own, Shared, Foreign, Unassigned} {
					parts = append(parts, strings.Join(m.List(&first, r), ","))
				}
				if got := strings.Join(parts, "|"); got != c.want {
					t.Errorf("got  %s\nwant %s", got, c.want)
				}
			}
		})
	}
}

// writeFiles creates files in dir. A text that begins with "-> " makes a link.
func writeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		name = filepath.Join(dir, name)
		err := os.MkdirAll(filepath.Dir(name), 0o700)
		if target, isLink := strings.CutPrefix(text, "-> "); err == nil && isLink {
			err = os.Symlink(target, name)
		} else if err == nil {
			err = os.WriteFile(name, []byte(text), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
