package document

import (
	"reflect"
	"strings"
	"testing"

	"iwx/lib/archive"
	"iwx/lib/dns"
	"iwx/lib/site"
	"iwx/lib/sys/input"
)

func present() *archive.Account {
	return &archive.Account{
		Version: 1, User: "ann", Shell: true,
		Sites: []archive.Site{{Domain: "xn--bcher-kva.example", Settings: site.Settings{PHP: "8.4", Suspended: true}}},
		Zones: []dns.Zone{{Name: "a.example", Sets: []dns.Set{{Name: "www", Type: "A", TTL: 60, Data: []string{"192.0.2.1"}}}}},
	}
}

func read(text string) (*archive.Account, error) {
	list, err := Parse("ann.toml", input.Text([]byte(text)))
	if err != nil {
		return nil, err
	}
	return list[0].Over(present(), func(*archive.Site, Table) {})
}

func TestOmittedFieldsStay(t *testing.T) {
	const text = `user = "ann"
quota = "1G"
crontab = """
@daily true
"""
sites = [{domain = "Bücher.example", cache = "30"}]
zones = [{name = "A.example.", sets = [{name = "WWW.a.example.", type = "a", data = ["192.0.2.2"]}]}]
`
	want := present()
	want.Quota, want.Crontab, want.Sites[0].Cache, want.Zones[0].Sets[0].Data = 1<<30, "@daily true\n", 30, []string{"192.0.2.2"}
	windows, utf16 := strings.ReplaceAll(text, "\n", "\r\n"), []byte{0xff, 0xfe}
	for _, r := range windows {
		utf16 = append(utf16, byte(r), 0)
	}
	for _, text := range []string{text, "\ufeff" + windows, string(utf16)} {
		if got, err := read(text); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %+v, %v", text, got, err)
		}
	}
}

func TestMistakes(t *testing.T) {
	for text, want := range map[string]string{
		`qouta = 1`:                      "qouta: unknown field; did you mean quota?",
		`id = "x"`:                       "id: unknown field",
		`limits = {cpu = 1.5}`:           "limits.cpu: expected a whole number",
		`keys = "ssh-rsa"`:               "keys: expected a list of strings",
		`shell = "no"`:                   "shell: expected true or false",
		`version = 2`:                    "version: expected 1",
		`[sites]`:                        "sites: expected a list of tables",
		`shell = tru`:                    "line 2: ",
		`sites = [{domian = "a.test"}]`:  "sites[1].domian: unknown field; did you mean domain?",
		`databases = [{name = "mysql"}]`: "databases[1].name: the name mysql is reserved",
		`sites = [{domain = "a.test", php = 8.10}]`:          "sites[a.test].php: expected a string in quotes",
		`sites = [{domain = "a.test"}, {domain = "A.test"}]`: "sites[2].domain: a.test is listed twice",
	} {
		if _, err := read("user = \"ann\"\n" + text); err == nil || !strings.Contains(err.Error(), "ann.toml: "+want) {
			t.Errorf("%s: got %v, want %s", text, err, want)
		}
	}
}

// Some flag emoji have invisible characters above U+FFFF, which a tool does not print as they are.
func TestInvisibleCharactersSurvive(t *testing.T) {
	const tag = "\U000e0067"
	want := present()
	want.Crontab = "@daily echo " + tag + "\n"
	for _, asJSON := range []bool{false, true} {
		text := string(Format([]*archive.Account{want}, Style{JSON: asJSON}))
		if got, err := read(text); err != nil || got.Crontab != want.Crontab || strings.Contains(text, tag) {
			t.Errorf("%v:\n%s", err, text)
		}
	}
}

func TestFormatWithoutDefaults(t *testing.T) {
	a := &archive.Account{
		Version: 1, User: "ann", UserSettings: site.UserSettings{Limits: site.Limits{Tasks: 50}},
		Sites: []archive.Site{
			{Domain: "a.example", Settings: site.Settings{Template: "default", PHP: "8.4"}},
			{Domain: "b.example", Settings: site.Settings{Template: "shop"}},
		},
		Zones: []dns.Zone{{Name: "a.example", Sets: []dns.Set{{Name: "www", Type: "A", TTL: dns.DefaultTTL, Data: []string{"192.0.2.1"}}}}},
	}
	const want = `version = 1
user = "ann"
limits = {tasks = 50}

[[sites]]
domain = "a.example"
php = "8.4"

[[sites]]
domain = "b.example"
docroot = ""
template = "shop"

[[zones]]
name = "a.example"

[[zones.sets]]
name = "www"
type = "A"
data = ["192.0.2.1"]
`
	if got := string(Format([]*archive.Account{a}, Style{NoDefaults: true})); got != want {
		t.Errorf("got:\n%s", got)
	}
}
