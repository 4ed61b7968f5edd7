package shareduser

import (
	"os"
	"path/filepath"
	"testing"

	"iwx/lib/queue"
)

// TestFileThatIsCutShort cuts each account file at every byte. Whenever that changes a record, the damage must show.
func TestFileThatIsCutShort(t *testing.T) {
	texts := map[string]string{
		"passwd":  rootUser + carl + "dora:x:1501:1501::/srv/dora:/bin/bash\n",
		"shadow":  "root:*:1::::::\nwww-data:*:1::::::\ncarl:first:1::::::\ndora:second:1:::::20000:\n",
		"group":   "root:x:0:\ncarl:x:1500:www-data\ndora:x:1501:\nweb:x:3000:carl,dora\n",
		"gshadow": "root:*::\ncarl:!::www-data\ndora:!::\nweb:!::carl,dora\n",
	}
	root := t.TempDir()
	if err := os.Mkdir(filepath.Join(root, "etc"), 0o755); err != nil {
		t.Fatal(err)
	}
	write := func(name, text string) {
		if err := os.WriteFile(etc(root, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	read := func(former map[string]Record) (*Files, map[string]Record) {
		files, err := Read(root)
		if err != nil {
			t.Fatal(err)
		}
		return files, files.Records(Scope{Shares: []string{"/srv"}}, queue.DigestKey("key"), nil, former)
	}
	for name, text := range texts {
		write(name, text)
	}
	files, published := read(nil)
	if len(published) != 5 {
		t.Fatalf("the whole files have these records: %v", published)
	}
	for _, record := range published {
		if damage := files.Damage(record, record); damage != "" {
			t.Errorf("the whole files are damaged: %s", damage)
		}
	}

	for name, text := range texts {
		for length := range len(text) {
			write(name, text[:length])
			files, current := read(published)
			isChanged, isDamaged := false, false
			for key, record := range published {
				change, exists := current[key]
				if !exists {
					change = Record{Kind: record.Kind, Name: record.Name, Deleted: true}
				}
				if change != record {
					isChanged = true
					isDamaged = isDamaged || files.Damage(change, record) != ""
				}
			}
			if isChanged && !isDamaged {
				t.Errorf("a %s of %q would reach the nodes", name, text[:length])
			}
		}
		write(name, text)
	}
}
