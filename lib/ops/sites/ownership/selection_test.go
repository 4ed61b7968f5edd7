package ownership

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"iwx/lib/database"
	"iwx/lib/site"
)

func TestSelectForNewOwner(t *testing.T) {
	type files = map[string]string
	for _, c := range []struct {
		name, root, otherRoot string
		files                 files
		edit                  func(first, second *site.Site)
		choice                Choice
		want                  string // the files and databases that the new owner gets
		broken, missing       []Link
		former                string // the document root of a site that has left, with the database ann_b
	}{
		{
			name: "the rest of the home stays", root: "sites/a", otherRoot: "public_html",
			files: files{"sites/a/index.php": "", "public_html/index.php": "", "home/.ssh/id_ed25519": "", "home/dump.sql": ""},
			want:  "sites/a/index.php",
		},
		{
			name: "a database goes with its login file", root: "sites/a", otherRoot: "public_html",
			files: files{"sites/a/.env": "DB_NAME=ann_a", "home/database-ann_a.php": database.LoginMark, "home/database-ann_b.php": database.LoginMark},
			want:  "home/database-ann_a.php sites/a/.env ann_a",
		},
		{
			name: "the user's own .my.cnf stays", root: "public_html", otherRoot: "sites/b",
			files: files{"home/.my.cnf": "password=other", "home/database.php": database.LoginMark},
			edit:  func(first, _ *site.Site) { first.Database = "ann" },
			want:  "home/database.php ann",
		},
		{
			name: "links out of the site take nothing along", root: "sites/a", otherRoot: "public_html",
			files:  files{"sites/a/old": "-> ../../home/backups", "home/backups/config.php": "$db = 'ann_b';"},
			want:   "sites/a/old",
			broken: []Link{{"sites/a/old", "home/backups"}},
		},
		{
			name: "shortcuts to the site go with it", root: "public_html", otherRoot: "sites/b",
			files: files{"public_html/x": "", "sites/b/x": "", "home/www": "-> ../public_html", "home/b": "-> ../sites/b"},
			want:  "home/www public_html/x",
		},
		{
			name: "a site inside another", root: "public_html/a", otherRoot: "public_html",
			files: files{"public_html/x": "", "public_html/a/x": ""},
			want:  "public_html/a/x",
		},
		{
			name: "another site inside", root: "public_html", otherRoot: "public_html/b",
			files: files{"public_html/x": "", "public_html/b/x": ""},
			want:  "public_html/x",
		},
		{
			name: "releases", root: "home/app/current/public", otherRoot: "public_html",
			files: files{
				"home/app/current": "-> releases/7", "home/app/releases/7/public/x": "", "home/app/releases/7/.env": "-> ../../shared/.env",
				"home/app/shared/.env": "DB_NAME=ann_a", "home/notes": "",
			},
			want: "home/app/current home/app/releases/7/.env home/app/releases/7/public/x home/app/shared/.env ann_a",
		},
		{
			name: "a program takes its script, but neither the home nor a key", root: "sites/a", otherRoot: "public_html",
			files: files{"home/bot/artisan": "", "home/.ssh/key": "", "home/notes": ""},
			edit: func(first, _ *site.Site) {
				first.Programs = []site.Program{{Name: "bot", Directory: "home", Command: []string{"php", "bot/artisan", "$HOME/.ssh/key"}}}
			},
			want:    "home/bot/artisan",
			missing: []Link{{"worker bot", "home/.ssh/key"}},
		},
		{
			name: "hidden files that a program is started with go along", root: "sites/a", otherRoot: "public_html",
			files: files{"home/.env.a": "DB_NAME=ann_a", "home/.config/a.toml": "", "home/.config/other": ""},
			edit: func(first, _ *site.Site) {
				first.Programs = []site.Program{{EnvFile: "home/.env.a", Command: []string{"bot", "--config=$HOME/.config/a.toml"}}}
			},
			want: "home/.config/a.toml home/.env.a ann_a",
		},
		{
			name: "so do the files that any .htaccess names", root: "sites/a", otherRoot: "public_html",
			files: files{
				"sites/a/wp-admin/.htaccess": "AuthUserFile '/home/ann/.htpasswd'\nSetEnv KEY /home/ann/key.pem",
				"home/.htpasswd":             "ann:hash\n", "home/key.pem": "", "home/notes": "",
			},
			want: "home/.htpasswd home/key.pem sites/a/wp-admin/.htaccess",
		},
		{
			name: "what its PHP settings name goes along", root: "sites/a", otherRoot: "public_html",
			files: files{"home/browscap.ini": "", "home/notes": ""},
			edit: func(first, _ *site.Site) {
				first.PHPSettings = []string{"browscap=/home/ann/browscap.ini", "open_basedir=/home/ann"}
			},
			want: "home/browscap.ini",
		},
		{
			name: "what is shared stays", root: "home/app/front/web", otherRoot: "home/app/back/web",
			files: files{"home/app/composer.json": "", "home/app/.env": "DB_NAME=ann_a", "home/app/front/web/x": ""},
			want:  "home/app/front/web/x",
		},
		{
			name: "unless the settings name it", root: "sites/a", otherRoot: "public_html",
			files: files{"home/common/x": "", "home/notes": ""},
			edit: func(first, second *site.Site) {
				first.AppDirs, first.AppDatabases = []string{"home/common"}, []string{"ann_b"}
				second.AppDirs, second.AppDatabases = first.AppDirs, first.AppDatabases
			},
			want: "home/common/x ann_b",
		},
		{
			name: "named parts", root: "sites/a", otherRoot: "public_html",
			files:  files{"home/data/x": "", "home/data/y": "", "home/database-ann_b.php": database.LoginMark},
			choice: Choice{Paths: []string{"home/data/x"}, Databases: []string{"ann_b"}},
			want:   "home/data/x home/database-ann_b.php ann_b",
		},
		{
			name: "a named directory has neither other sites nor other logins", root: "sites/a", otherRoot: "home/b",
			files:  files{"home/b/x": "", "home/notes": "", "home/database-ann_b.php": database.LoginMark},
			choice: Choice{Paths: []string{"home"}},
			want:   "home/notes",
		},
		{
			name: "a data directory is named, but not taken", root: "sites/a", otherRoot: "public_html",
			files: files{
				"sites/a/config.php": "$root = '/home/ann/data'; $log = '/home/ann/php.log';\n// '/home/ann/notes'",
				"sites/a/more.php":   "$a = dirname(__DIR__, 2) . '/home/up'; $b = __DIR__ . '/config.php'; $c = '/home/ann/data/x';",
				"home/data/x":        "", "home/up/x": "", "home/php.log": "", "home/notes": "",
			},
			want:    "sites/a/config.php sites/a/more.php",
			missing: []Link{{"sites/a/config.php", "home/data"}, {"sites/a/more.php", "home/up"}},
		},
		{
			name: "so is another site's file that it includes", root: "public_html/a", otherRoot: "public_html",
			files:   files{"public_html/a/i.php": "require '../db.php';", "public_html/db.php": "$db = 'ann_b';"},
			want:    "public_html/a/i.php",
			missing: []Link{{"public_html/a/i.php", "public_html/db.php"}},
		},
		{
			name: "a former site inside", root: "public_html", otherRoot: "sites/b", former: "public_html/old/public",
			files:  files{"public_html/x": "", "public_html/old/.env": "DB_NAME=ann_a", "public_html/old/public/x": ""},
			choice: Choice{Paths: []string{"public_html"}, Unassigned: true},
			want:   "public_html/x",
		},
		{
			name: "a former site around it", root: "public_html/a", otherRoot: "sites/b", former: "public_html",
			files: files{"public_html/wp-config.php": "define('DB_NAME', 'ann_b');", "public_html/a/x": ""},
			want:  "public_html/a/x",
		},
		{
			name: "a former site that is named", root: "public_html", otherRoot: "sites/b", former: "public_html/old/public",
			files:  files{"public_html/old/.env": "", "public_html/old/public/x": ""},
			choice: Choice{Paths: []string{"public_html/old"}, Databases: []string{"ann_b"}},
			want:   "public_html/old/.env public_html/old/public/x ann_b",
		},
		{
			name: "the root of a former site passes on, but not its database", root: "sites/a", otherRoot: "sites/b", former: "sites/a",
			files: files{"sites/a/.env": "DB_NAME=ann_b"},
			want:  "sites/a/.env",
		},
		{
			name: "everything but the other sites", root: "sites/a", otherRoot: "public_html",
			files:  files{"public_html/.env": "DB_NAME=ann_b", "home/.ssh/key": ""},
			choice: Choice{Unassigned: true},
			want:   "home/.ssh/key ann_a",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			first := site.Site{Domain: "a.example"}
			first.Databases = []site.Database{{Name: "ann_a"}, {Name: "ann_b"}}
			first.SetDir(t.TempDir())
			first.OldHome = "/home/ann"
			second := first
			second.Domain = "b.example"
			first.Docroot, second.Docroot = c.root, c.otherRoot
			if c.edit != nil {
				c.edit(&first, &second)
			}
			writeFiles(t, first.Dir, c.files)
			var former []*site.Site
			if c.former != "" {
				left := second
				left.Docroot, left.Database = c.former, "ann_b"
				former = append(former, &left)
			}
			owners, err := FindForNewOwner(t.Context(), "", []*site.Site{&first, &second}, former...)
			if err != nil {
				t.Fatal(err)
			}

			selection := owners.Select(&first, c.choice)
			taken := slices.DeleteFunc(slices.Sorted(maps.Keys(c.files)), selection.Skips)
			for _, part := range selection.Databases {
				if part.Taken {
					taken = append(taken, part.Name)
				}
			}
			if got := strings.Join(taken, " "); got != c.want {
				t.Errorf("got  %s\nwant %s", got, c.want)
			}
			if !slices.Equal(selection.Broken, c.broken) {
				t.Errorf("the broken links are %v, want %v", selection.Broken, c.broken)
			}
			if !slices.Equal(selection.Missing, c.missing) {
				t.Errorf("the missing paths are %v, want %v", selection.Missing, c.missing)
			}
			for name, text := range c.files {
				if text != database.LoginMark && !strings.HasPrefix(text, "-> ") {
					checkListed(t, selection, name)
				}
			}
		})
	}
}

// checkListed fails unless the closest listed path at or above a file says what happens to it.
func checkListed(t *testing.T, selection *Selection, name string) {
	t.Helper()
	for _, part := range slices.Backward(selection.Paths) {
		if Within(name, part.Name) {
			if part.Taken != selection.Takes(name) {
				t.Errorf("the entry %+v is wrong about %s", part, name)
			}
			return
		}
	}
	t.Errorf("the list %+v lacks %s", selection.Paths, name)
}
