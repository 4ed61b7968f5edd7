package shareduser

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"iwx/lib/queue"
)

const (
	rootUser = "root:x:0:0::/root:/bin/sh\nwww-data:x:33:33::/var/www:/bin/false\n"
	carl     = "carl:x:1500:1500::/srv/carl:/bin/sh\n"
)

// accounts has the texts of passwd(5), shadow(5) and group(5).
type accounts struct{ passwd, shadow, group string }

// withCarl is a manager with one shared user.
func withCarl() accounts { return accounts{carl, "carl:hash:1::::::\n", "carl:x:1500:\n"} }

func open(t *testing.T, root string, a accounts) *Files {
	t.Helper()
	if err := os.MkdirAll(filepath.Join(root, "etc"), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"passwd": rootUser + a.passwd, "shadow": a.shadow, "group": a.group} {
		if err := os.WriteFile(etc(root, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	files, err := Open(t.Context(), root)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(files.Close)
	return files
}

func readBack(t *testing.T, files *Files) accounts {
	t.Helper()
	if err := files.Save(t.Context()); err != nil {
		t.Fatal(err)
	}
	read := func(name string) string {
		text, err := os.ReadFile(etc(files.root, name))
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimPrefix(string(text), rootUser)
	}
	return accounts{read("passwd"), read("shadow"), read("group")}
}

// rowsOf returns the manager's records as they arrive on a node.
func rowsOf(t *testing.T, manager *Files) (rows []Row) {
	t.Helper()
	scope := Scope{Shares: []string{"/srv"}, FirstSiteUID: 20000, LastSiteUID: 29999}
	records := manager.Records(scope, queue.DigestKey("key"), nil, nil)
	for _, key := range slices.Sorted(maps.Keys(records)) {
		text, err := json.Marshal(records[key])
		if err != nil {
			t.Fatal(err)
		}
		var row Row
		if err := json.Unmarshal(text, &row.Record); err != nil {
			t.Fatal(err)
		}
		rows = append(rows, row)
	}
	return rows
}

func TestFollow(t *testing.T) {
	for name, c := range map[string]struct {
		manager, node, want accounts
		isInstalled         bool   // the node has followed the manager before, with the same IDs
		isDeleted           bool   // the manager has deleted its accounts since
		home                string // exists on the node
		problem             string
	}{
		"a new user": {manager: withCarl(), want: withCarl()},
		"others stay": {manager: accounts{
			passwd: "admin:x:1000:1000::/home/admin:/bin/sh\nvmail:x:900:900::/srv/mail:/bin/sh\n" +
				"shop:x:20000:20000::/srv/home/shop/home:/bin/sh\nnear:x:1001:1001::/srv2/near:/bin/sh\n",
		}},
		"useradd has continued after a site's UID": {
			manager: accounts{"al:x:20001:20001::/srv/home/al:/bin/sh\n", "", "al:x:20001:\n"},
			want:    accounts{"al:x:20001:20001::/srv/home/al:/bin/sh\n", "al:!:::::::\n", "al:x:20001:\n"},
		},
		"a link to the share": {
			manager: accounts{"al:x:1001:1001::/link/al:/bin/sh\n", "", "al:x:1001:\n"},
			want:    accounts{"al:x:1001:1001::/link/al:/bin/sh\n", "al:!:::::::\n", "al:x:1001:\n"},
		},
		"an old server's names": {
			manager: accounts{"J.Doe@x:x:1500:100:M\xfcller,,,:/srv/j/./:/bin/sh\n", "J.Doe@x:hash:1:0:90:7::20000:\n", "users:x:100:\n"},
			node:    accounts{group: "users:x:100:\n"},
			want:    accounts{"J.Doe@x:x:1500:100:M\xfcller,,,:/srv/j/./:/bin/sh\n", "J.Doe@x:hash:1:0:90:7::20000:\n", "users:x:100:\n"},
		},
		"names in Latin-1": {
			manager: accounts{"ren\xe9:x:1500:1500:a\\xe9:/srv/ren\xe9:/bin/sh\n", "ren\xe9:hash:1::::::\n", "\xe9:x:1500:\ng\xfc:x:3000:ren\xe9\n"},
			want:    accounts{"ren\xe9:x:1500:1500:a\\xe9:/srv/ren\xe9:/bin/sh\n", "ren\xe9:hash:1::::::\n", "\xe9:x:1500:\ng\xfc:x:3000:ren\xe9\n"},
		},
		"a second login with the UID of a system user": {
			manager: accounts{"ftp:x:33:33::/srv/shop:/bin/sh\ntoor:x:0:0::/srv/toor:/bin/sh\n", "ftp:hash:1::::::\n", "www-data:x:33:\n"},
			node:    accounts{group: "www-data:x:33:\n"},
			want:    accounts{"ftp:x:33:33::/srv/shop:/bin/sh\n", "ftp:hash:1::::::\n", "www-data:x:33:\n"},
		},
		"two users exchange their UIDs": {
			manager: accounts{"al:x:1500:100::/srv/al:/bin/sh\nbo:x:1501:100::/srv/bo:/bin/sh\n", "", "users:x:100:\n"}, isInstalled: true,
			node: accounts{"al:x:1501:100::/srv/al:/bin/sh\nbo:x:1500:100::/srv/bo:/bin/sh\n", "", "users:x:100:\n"},
			want: accounts{"al:x:1500:100::/srv/al:/bin/sh\nbo:x:1501:100::/srv/bo:/bin/sh\n", "al:!:::::::\nbo:!:::::::\n", "users:x:100:\n"},
		},
		"the former owner of a UID cannot get its new one": {
			manager: accounts{"al:x:1500:100::/srv/al:/bin/sh\nbo:x:1501:100::/srv/bo:/bin/sh\n", "", "users:x:100:\n"}, isInstalled: true,
			node:    accounts{"bo:x:1500:100::/srv/bo:/bin/sh\nann:x:1501:100::/a:/bin/sh\n", "", "users:x:100:\n"},
			want:    accounts{"bo:x:1500:100::/srv/bo:/bin/sh\nann:x:1501:100::/a:/bin/sh\n", "bo:!:::::::\n", "users:x:100:\n"},
			problem: "ID 1500 is user al on the manager and bo hereID 1501 is user bo on the manager and ann here",
		},
		"two names for a UID": {
			manager: accounts{carl + "ftp:x:1500:1500::/srv/carl/web:/bin/sh\n", "", "carl:x:1500:\n"},
			want:    accounts{carl + "ftp:x:1500:1500::/srv/carl/web:/bin/sh\n", "carl:!:::::::\nftp:!:::::::\n", "carl:x:1500:\n"},
		},
		"a hand-written list of members": {
			manager: accounts{carl, "carl:hash:1::::::\n", "carl:x:1500:www-data\nweb:x:3000:ghost, carl,carl,\n"},
			want:    accounts{carl, "carl:hash:1::::::\n", "carl:x:1500:www-data\nweb:x:3000:carl\n"},
		},
		"groups with several lines": {
			manager: accounts{carl, "carl:hash:1::::::\n", "carl:x:1500:\nweb:x:3000:ann\nweb:x:3000:carl\n"},
			node:    accounts{group: "old:x:3001:carl\nold:x:3001:ann,carl\n"},
			want:    accounts{carl, "carl:hash:1::::::\n", "old:x:3001:\nold:x:3001:ann\ncarl:x:1500:\nweb:x:3000:carl\n"},
		},
		"a system group whose GID is taken": {
			manager: accounts{carl, "carl:hash:1::::::\n", "carl:x:1500:\nsftp:x:999:carl\n"},
			node:    accounts{group: "docker:x:999:\n"},
			want:    accounts{carl, "carl:hash:1::::::\n", "docker:x:999:\ncarl:x:1500:\nsftp:x:998:carl\n"},
		},
		"a system group as the primary one": {
			manager: accounts{"carl:x:1500:985::/srv/carl:/bin/sh\n", "", "sftp:x:985:\n"},
			node:    accounts{group: "render:x:985:\n"}, want: accounts{group: "render:x:985:\n"},
			problem: "ID 985 is group sftp on the manager and render hereuser carl needs group sftp with ID 985",
		},
		"system users that only one side has": {
			manager: accounts{carl + "clam:x:120:120::/:/bin/false\n", "carl:hash:1::::::\n", "carl:x:1500:clam,www-data\n"},
			node:    accounts{passwd: "nginx:x:121:121::/:/bin/false\n", group: "carl:x:1500:nginx\n"},
			want:    accounts{"nginx:x:121:121::/:/bin/false\n" + carl, "carl:hash:1::::::\n", "carl:x:1500:nginx,www-data\n"},
		},
		"NIS comes last": {
			manager: withCarl(), node: accounts{passwd: "# ours\n+::::::\n"},
			want: accounts{"# ours\n" + carl + "+::::::\n", "carl:hash:1::::::\n", "carl:x:1500:\n"},
		},
		"the UID is taken": {
			manager: withCarl(), node: accounts{passwd: "ann:x:1500:100::/home/ann:/bin/sh\n"},
			want:    accounts{passwd: "ann:x:1500:100::/home/ann:/bin/sh\n", group: "carl:x:1500:\n"},
			problem: "ID 1500 is user carl on the manager and ann here",
		},
		"a queued useradd came first": {
			manager: withCarl(), node: accounts{"carl:x:1500:1500::/home/carl:/bin/sh\n", "carl:!:2::::::\n", "carl:x:1500:\n"},
			want: withCarl(),
		},
		"a queued useradd -m came first": {
			manager: withCarl(), home: "home/carl", want: withCarl(),
			node: accounts{"carl:x:1500:1500::/home/carl:/bin/sh\n", "carl:!:2::::::\n", "carl:x:1500:\n"},
		},
		"a home that was moved aside": {
			manager: withCarl(),
			node:    accounts{"carl:x:1500:1500::/srv.local/carl:/bin/sh\n", "carl:own:2::::::\n", "carl:x:1500:\n"},
			want:    accounts{"carl:x:1500:1500::/srv.local/carl:/bin/sh\n", "carl:own:2::::::\n", "carl:x:1500:\n"},
		},
		"a local home with keys": {
			manager: withCarl(), home: "home/carl/.ssh/authorized_keys",
			node: accounts{"carl:x:1500:1500::/home/carl:/bin/sh\n", "carl:own:2::::::\n", "carl:x:1500:\n"},
			want: accounts{"carl:x:1500:1500::/home/carl:/bin/sh\n", "carl:own:2::::::\n", "carl:x:1500:\n"},
		},
		"a password of its own": {
			manager: withCarl(), problem: "user carl has the home /home/carl and a password of its own here",
			node: accounts{"carl:x:1500:1500::/home/carl:/bin/sh\n", "carl:own:2::::::\n", "carl:x:1500:\n"},
			want: accounts{"carl:x:1500:1500::/home/carl:/bin/sh\n", "carl:own:2::::::\n", "carl:x:1500:\n"},
		},
		"a local user outlives the manager's": {
			manager: withCarl(), isDeleted: true,
			node: accounts{"carl:x:1500:1500::/home/carl:/bin/sh\n", "carl:own:2::::::\n", "carl:x:1500:\n"},
			want: accounts{"carl:x:1500:1500::/home/carl:/bin/sh\n", "carl:own:2::::::\n", "carl:x:1500:\n"},
		},
		"renamed on the node": {
			manager: withCarl(), isInstalled: true, want: withCarl(),
			node: accounts{"karl:x:1500:1500::/srv/carl:/bin/sh\n", "karl:hash:1::::::\n", "carl:x:1500:\n"},
		},
		"renumbered on the node": {
			manager: withCarl(), isInstalled: true, want: withCarl(),
			node: accounts{"carl:x:1803:1500::/srv/carl:/bin/sh\n", "carl:hash:1::::::\n", "carl:x:1500:\n"},
		},
		"renamed on the node, and deleted": {
			manager: withCarl(), isInstalled: true, isDeleted: true, want: accounts{group: "sudo:x:27:\n"},
			node: accounts{"karl:x:1500:1500::/srv/carl:/bin/sh\n", "karl:hash:1::::::\n", "carl:x:1500:\nsudo:x:27:karl\n"},
		},
		"a second line does not outlive the deletion": {
			manager: withCarl(), isInstalled: true, isDeleted: true,
			node: accounts{carl + carl, "carl:hash:1::::::\ncarl:old:1::::::\n", "carl:x:1500:\n"},
		},
		"rights are taken away despite a conflict": {
			manager: accounts{carl, "carl:!hash:1::::::\n", "carl:x:1500:\n"}, isInstalled: true,
			node:    accounts{"carl:x:1400:1500::/srv/carl:/bin/bash\nann:x:1500:100::/a:/bin/sh\n", "carl:hash:1::::::\n", "carl:x:1500:\nsudo:x:27:carl\n"},
			want:    accounts{"carl:x:1400:1500::/srv/carl:/bin/sh\nann:x:1500:100::/a:/bin/sh\n", "carl:!hash:1::::::\n", "carl:x:1500:\nsudo:x:27:\n"},
			problem: "ID 1500 is user carl on the manager and ann here",
		},
	} {
		t.Run(name, func(t *testing.T) {
			manager, root := open(t, t.TempDir(), c.manager), t.TempDir()
			if err := os.Symlink("srv/home", filepath.Join(manager.root, "link")); err != nil {
				t.Fatal(err)
			}
			if err := os.MkdirAll(filepath.Join(root, c.home), 0o755); err != nil {
				t.Fatal(err)
			}
			rows, records := rowsOf(t, manager), map[string]*Record{}
			for i := range rows {
				if c.isInstalled {
					rows[i].Installed = rows[i].ID
				}
				rows[i].Deleted = c.isDeleted
				records[rows[i].Key()] = &rows[i].Record
			}
			writer := &Writer{
				Files: open(t, root, c.node), Root: root,
				Hash:   func(row *Row) (string, bool) { return manager.Hash(row.Name), true },
				Lookup: func(key string) *Record { return records[key] },
			}
			writer.Write(rows)
			if got := readBack(t, writer.Files); got != c.want {
				t.Errorf("got  %q\nwant %q", got, c.want)
			}
			problems := ""
			for _, row := range rows {
				problems += row.Problem
			}
			if problems != c.problem {
				t.Errorf("problems: %q", problems)
			}
		})
	}
}

func TestDamage(t *testing.T) {
	deletion := Record{Kind: User, Name: "carl", Deleted: true}
	for passwd, want := range map[string]string{
		"":                                      "",
		"carl:x:15o0:1500::/srv/carl:/bin/sh\n": "is malformed",
		"carl:x:1500:1500::/srv/carl\n":         "is malformed",
	} {
		got := open(t, t.TempDir(), accounts{passwd: passwd, group: "root:x:0:\n"}).Damage(deletion, Record{Name: "carl"})
		if (got == "") != (want == "") || !strings.HasSuffix(got, want) {
			t.Errorf("%q: %q", passwd, got)
		}
	}
	for file, emptied := range map[string]accounts{"shadow": {carl, "", "root:x:0:\n"}, "group": {carl, "carl:hash:1::::::\n", ""}} {
		got := open(t, t.TempDir(), emptied).Damage(Record{Kind: User, Name: "carl"}, Record{Name: "carl"})
		if !strings.HasSuffix(got, file+" has no line for root") {
			t.Errorf("with an empty %s: %q", file, got)
		}
	}
}

// TestRemoveAfterKill stops the writing of a new user after each file. Leaving must remove whatever is there.
func TestRemoveAfterKill(t *testing.T) {
	whole := withCarl()
	for _, written := range []accounts{{}, {group: whole.group}, {group: whole.group, shadow: whole.shadow}, whole} {
		rows := rowsOf(t, open(t, t.TempDir(), whole))
		for i := range rows {
			rows[i].Installed, rows[i].Created = rows[i].ID, true
		}
		files := open(t, t.TempDir(), written)
		files.Remove(rows)
		if left := readBack(t, files); left != (accounts{}) {
			t.Errorf("of %q, %q is left", written, left)
		}
	}
}

func FuzzEscape(f *testing.F) {
	for _, text := range []string{"ren\xe9", `\xe9`, `\x5cx`, `\` + "\xe9x", "é\ufffd"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if escaped := Escape(text); !utf8.ValidString(escaped) || Unescape(escaped) != text {
			t.Errorf("%q is escaped as %q", text, escaped)
		}
	})
}
