package site

import (
	"strings"
	"testing"
)

func TestStatic(t *testing.T) {
	for flags, want := range map[string]string{
		"public_html/static/":                             "/static=public_html/static",
		"/srv/ann/public_html/media a/b/=sites/x/.next/b": "/media=public_html/media /a/b=sites/x/.next/b",
		"/etc":                              "outside the site",
		"public_html/../../bob/public_html": "outside the site",
		"sites":                             "outside the site",
		"home/static":                       "only the user can enter home",
		`/a=public_html/"`:                  "may only contain",
		"/=public_html/static":              "not a plain URL path",
		"/.well-known=public_html/static":   "not a plain URL path",
		"/$uri=public_html/static":          "not a plain URL path",
		"public_html":                       "would publish the application's public_html/app",
		"public_html/config":                "would publish the application's public_html/config/env",
		"/a=public_html/static /a/b=public_html/media": "overlap",
	} {
		s := new(Site)
		s.Dir = "/srv/ann"
		p := Program{Name: "web", Web: true, Command: []string{"true"}, Directory: "public_html/app", EnvFile: "public_html/config/env"}
		for flag := range strings.FieldsSeq(flags) {
			p.Static = append(p.Static, s.ParseStatic(flag))
		}
		s.Programs = []Program{p}
		got := strings.Join(p.Static, " ")
		if err := s.CheckPrograms(); err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", flags, got, want)
		}
	}
}
