package maildir

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"testing"
)

type files map[string]string

func (f files) write(t *testing.T) string {
	dir := t.TempDir()
	for name, text := range f {
		file := filepath.Join(dir, inbox, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestMerge(t *testing.T) {
	old := files{
		"cur/1:2,S": "flagged", "new/2": "read", "new/3": "deleted", "cur/4:2,": "moved", "cur/5:2,": "copied", "dovecot.index": "old",
		".Keep/cur/6:2,": "copied", ".Work/cur/7:2,": "work", ".Work.Old/cur/8:2,": "old work", ".Workshop/cur/9:2,": "shop",
		"subscriptions": "V\t2\n\nKeep\nWork\nWork\tOld\n",
	}
	live := files{"cur/1:2,FS": "flagged", "cur/2:2,S": "read", "new/10": "arrived", ".Keep/cur/6:2,": "copied", ".Keep/cur/11:2,": "moved", "subscriptions": "V\t2\n\n"}
	const subscribed = "V\t2\n\nWork\nWork\tOld\n"
	for folder, want := range map[string]struct {
		Merged
		added files
	}{
		"":      {Merged{5, 1}, files{"new/3": "deleted", "cur/5:2,": "copied", ".Work/cur/7:2,": "work", ".Work.Old/cur/8:2,": "old work", ".Workshop/cur/9:2,": "shop", "subscriptions": subscribed}},
		"inbox": {Merged{2, 1}, files{"new/3": "deleted", "cur/5:2,": "copied"}},
		"Work":  {Merged{2, 0}, files{".Work/cur/7:2,": "work", ".Work.Old/cur/8:2,": "old work", "subscriptions": subscribed}},
	} {
		to := live.write(t)
		for _, count := range []Merged{want.Merged, {0, want.Elsewhere}} { // a second run adds nothing
			if merged, err := Merge(old.write(t), to, folder, ""); merged != count || err != nil {
				t.Errorf("folder %q: %+v, %v; want %+v", folder, merged, err, count)
			}
		}
		got, all, dir := files{}, maps.Clone(live), os.DirFS(filepath.Join(to, inbox))
		maps.Copy(all, want.added)
		err := fs.WalkDir(dir, ".", func(name string, _ fs.DirEntry, err error) error {
			if text, isDir := fs.ReadFile(dir, name); isDir == nil {
				got[name] = string(text)
			}
			return err
		})
		if !maps.Equal(got, all) || err != nil {
			t.Errorf("folder %q: %v\n%q\nwant\n%q", folder, err, got, all)
		}
	}
}

func TestFolderDir(t *testing.T) {
	for name, want := range map[string]string{"Inbox": "Maildir", "Entwürfe": "Maildir/.Entw&APw-rfe", "R&D/台北": "Maildir/.R&-D.&U,BTFw-", "../../x": "Maildir/.x"} {
		if got := FolderDir(name); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
}
