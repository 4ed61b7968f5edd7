package tool_test

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
	"iwx/testscripts/harness"
)

// planted is a text that retitles the terminal, colours, hides what is before it, and
// forges a line.
const planted = "\x1b]0;owned\a\x1b[31mFAKE\u009b0m\u202e\xff\r\nweb9 current"

// looks are command lines that show what is stored. Each is also run with -H and --json.
func looks() map[string][][]string {
	return map[string][][]string{
		"iwx-node":          {{"list", "--all"}, {"status"}, {"show", "web1"}, {"token", "list"}},
		"iwx-queue":         {{"list", "--all"}, {"show", "1"}, {"status"}, {"history"}, {"log"}},
		"iwx-lb":            {{"status"}, {"list"}, {"vip", "list"}},
		"iwx-site":          {{"list"}, {"show", "example.org"}, {"check"}},
		"iwx-dns":           {{"list"}},
		"iwx-cluster-setup": {{"status"}},
	}
}

// TestStoredTextIsEscaped writes escape sequences into each column of the state in turn, as a node,
// a customer or a file could bring them there, and runs all commands that show data.
func TestStoredTextIsEscaped(t *testing.T) {
	testenv.Long(t)
	root := t.TempDir()
	t.Setenv("IWX_ROOT", root)
	ended(t, harness.Tools()["iwx-cluster-setup"], "manager", "--quorum-ip", "127.0.0.1", "--address", "127.0.0.2", "--name", "c")
	path := host.At(root).State
	populate(t, path)
	clean, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	columns := textColumns(t, path)
	if len(columns) < 40 {
		t.Fatalf("only %d columns have a text: %q", len(columns), columns)
	}
	seen := 0
	for i := 0; i <= len(columns); i++ {
		if err := os.WriteFile(path, clean, 0o600); err != nil {
			t.Fatal(err)
		}
		plant(t, path, columns[max(0, i-1):i]...) // first none, which must show everything
		for name, lines := range looks() {
			for n, line := range lines {
				switch format := []string{"", "-H", "--json"}[(i+n)%3]; {
				case i == 0:
				case format != "":
					line = append(slices.Clone(line), format)
				}
				text := ended(t, harness.Tools()[name], line...)
				if bad := strings.IndexFunc(strings.ToValidUTF8(text, "\x00"), func(r rune) bool { return r != '\n' && r != '\t' && !unicode.IsGraphic(r) }); bad >= 0 || !utf8.ValidString(text) {
					t.Errorf("%s %q with escapes in %q:\n%q", name, line, columns[i-1], text)
				}
				if strings.Contains(text, "\nweb9 current") {
					t.Errorf("%s %q with escapes in %q has a forged line:\n%s", name, line, columns[i-1], text)
				}
				if strings.Contains(text, "FAKE") {
					seen++
				}
				if i == 0 && strings.Contains(text, "internal error") {
					t.Errorf("%s %q: %s", name, line, text)
				}
			}
		}
	}
	if seen < 20 {
		t.Errorf("the planted text was shown %d times: the test looks at nothing", seen)
	}
}

// populate fills the state of a manager with what nodes report and people enter.
func populate(t *testing.T, path string) {
	t.Helper()
	store, err := state.Open(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	now := time.Now()
	for _, name := range []string{"web1", "web2"} {
		must(store.AddToken(t.Context(), &cluster.Token{ID: "t-" + name, Name: name, Hash: []byte{1}, From: cluster.FromNow, CreatedAt: now, ExpiresAt: now.Add(time.Hour)}))
	}
	must(store.Admit(t.Context(), "t-web1", func(token *cluster.Token, _ []cluster.Node, _ uint64) (*cluster.Admitted, error) {
		token.UsedAt, token.UsedBy, token.NodeID = now, "127.0.0.3", "id-web1"
		return &cluster.Admitted{Node: cluster.Node{ID: "id-web1", Name: "web1", Membership: cluster.Member, MachineID: "m1", Address: netip.MustParseAddr("127.0.0.3"), Start: 1, JoinedAt: now,
			Facts: host.Facts{Hostname: "web1", Arch: "amd64", OS: host.OS{ID: "debian", Version: "12"}}}}, nil
	}))
	body, err := (&queue.Command{Argv: []string{"/bin/false"}}).Encode()
	must(err)
	_, err = store.ChangeSites(t.Context(), &state.SiteChange{WebServer: "nginx", LastUID: 20000, Specs: []site.Spec{{
		Site: site.Site{Domain: "example.org", Aliases: []string{"www.example.org"}, Account: site.Account{User: "example", UID: 20000, Home: "/srv/iwx/home/example"}}, VHost: "text",
	}}, Drafts: []state.Draft{{Kind: queue.KindCommand, Targets: queue.Targets{Scope: queue.ScopeBaseline}, Body: body}}})
	must(err)
	output := cluster.Output{Head: []byte("out"), Size: 3}
	must(store.SaveReport(t.Context(), "id-web1", now, cluster.Status{
		State: "halted", Epoch: 1, Head: 1, Version: "0.1.0", Mode: "units",
		Blocked: &cluster.Blocked{Epoch: 1, Seq: 1, Attempts: 2, Code: 3, Error: "no such package", FirstFailure: now.UnixMilli(), RetryAt: now.UnixMilli()},
		Profile: &converge.Status{Desired: "a", LastApplied: "b", Error: "cannot look"},
		Mounts:  []converge.MountHealth{{Path: "/srv/iwx", State: converge.MountMissing, Error: "stale", Since: now.UnixMilli()}},
		Sites:   &site.Report{Sites: 1, Digest: "d", Drifts: []site.Drift{{Domain: "example.org", Description: "its home is missing"}}, Error: "cannot look"},
	}, []cluster.Attempt{{Epoch: 1, Seq: 1, Attempt: 1, Started: now.UnixMilli(), Ended: now.UnixMilli(), Outcome: cluster.OutcomeFailed, Signal: "KILL", Error: "killed", Note: "left running", Stdout: output, Stderr: output}}))
	must(store.SaveRefused(t.Context(), "id-web1", "a clone at 127.0.0.9"))
}

// textColumns returns TABLE.COLUMN for each that holds a text in some row.
func textColumns(t *testing.T, path string) (list []string) {
	t.Helper()
	query(t, path, `SELECT m.name || '.' || p.name FROM sqlite_master m, pragma_table_info(m.name) p WHERE m.type = 'table' AND m.name NOT LIKE 'sqlite%' AND p.type IN ('TEXT', 'BLOB')`, func(values []any) {
		list = append(list, values[0].(string))
	})
	return slices.DeleteFunc(list, func(column string) bool {
		table, name, _ := strings.Cut(column, ".")
		some := false
		query(t, path, fmt.Sprintf(`SELECT 1 FROM %q WHERE length(%q) > 0 LIMIT 1`, table, name), func([]any) { some = true })
		return !some
	})
}

// plant adds the text to what the columns hold; to each text in it where that is JSON.
func plant(t *testing.T, path string, columns ...string) {
	t.Helper()
	db, err := testenv.OpenState(path)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	for _, column := range columns {
		table, name, _ := strings.Cut(column, ".")
		old := map[string]any{}
		query(t, path, fmt.Sprintf(`SELECT DISTINCT %[2]q FROM %[1]q WHERE length(%[2]q) > 0`, table, name), func(values []any) {
			old[fmt.Sprintf("%s", values[0])] = values[0]
		})
		for text, value := range old {
			var changed any = poisoned(text)
			if _, blob := value.([]byte); blob {
				changed = []byte(poisoned(text))
			}
			// Values that the schema refuses cannot come there.
			_, _ = db.Exec(fmt.Sprintf(`UPDATE OR IGNORE %[1]q SET %[2]q = ? WHERE %[2]q = ?`, table, name), changed, value)
		}
	}
}

func poisoned(text string) string {
	var value any
	if (text[0] != '{' && text[0] != '[') || json.Unmarshal([]byte(text), &value) != nil {
		return text + planted
	}
	changed, err := json.Marshal(poison(value))
	if err != nil {
		return text
	}
	return string(changed)
}

func poison(value any) any {
	switch v := value.(type) {
	case string:
		if _, err := netip.ParseAddr(v); err == nil {
			return v // it would not be read
		}
		return v + planted
	case []any:
		for i := range v {
			v[i] = poison(v[i])
		}
	case map[string]any:
		for k := range v {
			v[k] = poison(v[k])
		}
	}
	return value
}

func query(t *testing.T, path, text string, row func(values []any)) {
	t.Helper()
	db, err := testenv.OpenState(path)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	rows, err := db.Query(text)
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()
	for rows.Next() {
		values := make([]any, 1)
		if err := rows.Scan(&values[0]); err != nil {
			t.Fatal(err)
		}
		row(values)
	}
	if err := rows.Err(); err != nil {
		t.Fatal(err)
	}
}
