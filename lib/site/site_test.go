package site

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"

	"iwx/lib/sys/fault"
)

func TestParseDomain(t *testing.T) {
	for text, want := range map[string]string{
		"example.org":                    "example.org",
		" Example.ORG. ":                 "example.org",
		"Bücher.example":                 "xn--bcher-kva.example",
		"straße.de":                      "xn--strae-oqa.de", // not strasse: UTS #46, non-transitional
		"例え.jp":                          "xn--r8jz45g.jp",
		"xn--bcher-kva.example":          "xn--bcher-kva.example",
		"ａ－ｂ.example":                    "a-b.example",
		"xn--myshop-xg0c.example":        "xn--myshop-xg0c.example",
		"a-b.co.uk":                      "a-b.co.uk",
		"1.2.3.example":                  "1.2.3.example",
		strings.Repeat("a", 63) + ".org": strings.Repeat("a", 63) + ".org",
	} {
		if got, err := ParseDomain(text); err != nil || got != want {
			t.Errorf("%q: %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestNotADomain(t *testing.T) {
	for text, want := range map[string]string{
		"":                                   "it is empty",
		".":                                  "it is empty",
		"example":                            "one label",
		"192.0.2.1":                          "an IP address",
		"2001:db8::1":                        "an IP address",
		"“www.b.example”":                    "it contains U+201C",
		"my–shop.example":                    "it contains U+2013",
		"example.42":                         "its last label is a number",
		"http://example.org":                 `it must not contain ':'`,
		"exam ple.org":                       `it must not contain ' '`,
		"*.example.org":                      `it must not contain '*'`,
		"_dmarc.example.org":                 `it must not contain '_'`,
		"example..org":                       "a label is empty",
		"-a.org":                             "begins or ends with a hyphen",
		"a-.org":                             "begins or ends with a hyphen",
		strings.Repeat("a", 64) + ".org":     "longer than 63",
		strings.Repeat("abcdefg.", 33) + "x": "longer than 253",
		"xn--zzzzzzzzzz999.org":              "internationalised",
		"a\x00b.org":                         `it must not contain '\x00'`,
	} {
		got, err := ParseDomain(text)
		if err == nil || !strings.Contains(err.Error(), want) || fault.CodeOf(err) != fault.Usage || fault.HintOf(err) == "" {
			t.Errorf("%q: %q, %v; want %q", text, got, err, want)
		}
	}
}

func FuzzParseDomain(f *testing.F) {
	for _, s := range []string{"example.org", "Bücher.example", "xn--bcher-kva.example", "a..b", "\xff.org", "ا.example"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		name, err := ParseDomain(text)
		if err != nil {
			return
		}
		if again, err := ParseDomain(name); err != nil || again != name {
			t.Errorf("%q became %q, and that %q, %v", text, name, again, err)
		}
		if len(name) > 253 || !regexp.MustCompile(`^[a-z0-9.-]*$`).MatchString(name) {
			t.Errorf("%q became %q", text, name)
		}
	})
}

func TestParseAliases(t *testing.T) {
	got, err := ParseAliases("example.org", []string{"WWW.example.org", "b.example", "example.org", "www.example.org"})
	if err != nil || !slices.Equal(got, []string{"b.example", "www.example.org"}) {
		t.Errorf("%q, %v", got, err)
	}
	if _, err := ParseAliases("example.org", []string{"a b"}); err == nil {
		t.Error("an alias that is no domain was taken")
	}
}

func TestUserFor(t *testing.T) {
	taken := func(name string) bool { return name == "shop" || name == "shop2" || name == "averylongnameofa" }
	for domain, want := range map[string]string{
		"example.org":                  "example",
		"shop.example.org":             "shop3",
		"1und1.example":                "s1und1",
		"my-shop.example":              "myshop",
		"xn--bcher-kva.example":        "xnbcherkva",
		"averylongnameofashop.example": "averylongnameof2",
		"www.example":                  "www2",
		"root.example":                 "root2",
	} {
		if got := UserFor(domain, taken); got != want {
			t.Errorf("%s: %q, want %q", domain, got, want)
		}
		if err := CheckUser(UserFor(domain, taken)); err != nil {
			t.Errorf("%s: %v", domain, err)
		}
	}
}

func TestCheckUser(t *testing.T) {
	for _, name := range []string{"ann", "ann-2", "a_b", strings.Repeat("a", 31)} {
		if err := CheckUser(name); err != nil {
			t.Error(err)
		}
	}
	for _, name := range []string{"", "Ann", "2ann", "-ann", "ann.b", "ann b", "ann\n", "ann:", strings.Repeat("a", 32), "root", "www-data", "postmaster"} {
		if err := CheckUser(name); fault.CodeOf(err) != fault.Usage {
			t.Errorf("%q: %v", name, err)
		}
	}
}

func TestNextID(t *testing.T) {
	ids := UIDs{First: 20000, Last: 20003}
	used := map[uint32]bool{20001: true}
	for _, tt := range []struct{ last, want uint32 }{{0, 20000}, {19999, 20000}, {20000, 20002}, {20002, 20003}, {20003, 20000}, {30000, 20000}} {
		if got, err := ids.Next(tt.last, func(id uint32) bool { return used[id] }); err != nil || got != tt.want {
			t.Errorf("after %d: %d, %v; want %d", tt.last, got, err, tt.want)
		}
	}
	if _, err := ids.Next(0, func(uint32) bool { return true }); err == nil || !strings.Contains(err.Error(), "all ids in site.uid_range (20000 to 20003) are in use") {
		t.Errorf("of a used up range: %v", err)
	}
}

func example() Spec {
	return Spec{Site: Site{
		Domain: "example.org", Aliases: []string{"www.example.org"}, Account: Account{User: "example", UID: 20000, Dir: "/srv/iwx/home/example", Home: "/srv/iwx/home/example/home", Root: "/srv/iwx/home/example/public_html", Shell: "/usr/sbin/nologin"}, Settings: Settings{Template: "default"},
	}}
}

func TestCheckSite(t *testing.T) {
	good := example()
	if err := good.Check(); err != nil {
		t.Fatal(err)
	}
	for name, spoil := range map[string]func(*Site){
		"domain":      func(s *Site) { s.Domain = "Example.org" },
		"alias":       func(s *Site) { s.Aliases = []string{"a b"} },
		"user":        func(s *Site) { s.User = "root" },
		"uid":         func(s *Site) { s.UID = 0 },
		"directory":   func(s *Site) { s.SetDir("/") },
		"path":        func(s *Site) { s.SetDir("/srv/../etc") },
		"line":        func(s *Site) { s.SetDir("/srv/a\nb") },
		"home":        func(s *Site) { s.Home = "/srv/iwx/home/example2/home" },
		"home path":   func(s *Site) { s.Home = s.Dir + "/../other" },
		"root":        func(s *Site) { s.Root = "/srv/iwx/home/example2/www" },
		"root itself": func(s *Site) { s.Root = s.Dir },
		"shell":       func(s *Site) { s.Shell = "sh" },
		"template":    func(s *Site) { s.Template = "../x" },
		"certificate": func(s *Site) { s.Certificate = "../../etc/passwd" },
	} {
		s := example()
		spoil(&s.Site)
		if err := s.Check(); fault.CodeOf(err) != fault.Usage {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestOrder(t *testing.T) {
	o := &Order{WebServer: "apache2", Specs: []Spec{example()}}
	data, err := json.Marshal(o)
	if err != nil {
		t.Fatal(err)
	}
	got, err := DecodeOrder(data)
	if err != nil || len(got.Specs) != 1 || got.Specs[0].Domain != "example.org" || got.WebServer != "apache2" {
		t.Errorf("%+v, %v", got, err)
	}
	twin := example()
	twin.Domain, twin.Aliases = "example.com", nil
	data, _ = json.Marshal(Order{Specs: []Spec{example(), twin}})
	if _, err := DecodeOrder(data); err != nil {
		t.Errorf("two sites of one user: %v", err)
	}
	twin.UID++
	for _, bad := range []Order{{WebServer: "caddy"}, {Specs: []Spec{example(), example()}}, {Specs: []Spec{example(), twin}}, {Specs: []Spec{{}}}} {
		data, _ := json.Marshal(bad)
		if _, err := DecodeOrder(data); fault.CodeOf(err) != fault.Usage {
			t.Errorf("%s: %v", data, err)
		}
	}
	if _, err := DecodeOrder([]byte("{")); err == nil {
		t.Error("half an order was read")
	}
}

// TestOrderOfThePreviousVersion: both versions understand each other's orders: "home" is the
// directory of the site, and without "user_home" also the user's home.
func TestOrderOfThePreviousVersion(t *testing.T) {
	s := example()
	data, err := json.Marshal(&Order{Specs: []Spec{s}})
	if err != nil {
		t.Fatal(err)
	}
	var old struct {
		Specs []struct{ Home, Root string } `json:"specs"`
	}
	if err := json.Unmarshal(data, &old); err != nil || !strings.HasPrefix(old.Specs[0].Root, old.Specs[0].Home+"/") {
		t.Errorf("%+v, %v: the previous version refuses it", old, err)
	}
	o, err := DecodeOrder([]byte(strings.Replace(string(data), `"user_home":"`+s.Home+`",`, "", 1)))
	if err != nil || o.Specs[0].Home != s.Dir || o.Specs[0].VHost != s.VHost {
		t.Errorf("%+v, %v", o, err)
	}
}

func FuzzDecodeOrder(f *testing.F) {
	data, _ := json.Marshal(&Order{Specs: []Spec{example()}})
	f.Add(data)
	f.Add([]byte("null"))
	f.Fuzz(func(t *testing.T, data []byte) {
		o, err := DecodeOrder(data)
		if err != nil {
			return
		}
		for i := range o.Specs {
			if s := &o.Specs[i]; s.UID < 1000 || strings.Contains(s.Dir+s.Home+s.Root+s.Shell+s.User, "\n") {
				t.Errorf("%+v", s)
			}
		}
	})
}
