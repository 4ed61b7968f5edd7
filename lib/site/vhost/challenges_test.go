package vhost

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

// TestChallenges: every kind of site answers a certificate authority at port 80, whatever the
// customer does. A site with a certificate redirects all other requests to HTTPS.
func TestChallenges(t *testing.T) {
	for _, name := range []string{"apache2", "nginx"} {
		t.Run(name, func(t *testing.T) {
			s := everything(t, name, "")
			template, err := FindTemplate(t.TempDir(), "default", s.Syntax)
			if err != nil {
				t.Fatal(err)
			}
			var want []string
			got, err := s.runTrial(t.Context(), template, name == "apache2", func(tr *trial) (beside string, list []attack) {
				challenges := filepath.Join(tr.parent, ".acme-challenges") // on the share, like the homes
				if err := os.Mkdir(challenges, 0o755); err != nil {
					t.Fatal(err)
				}
				write(t, filepath.Join(challenges, "token"), "key authorization")
				certificate := filepath.Join(tr.dir, "certificate.pem")
				pair, err := SelfSigned([]string{"sample.example"}, time.Now().Add(-time.Hour), time.Now().Add(time.Hour))
				if err != nil {
					t.Fatal(err)
				}
				write(t, certificate, string(pair))
				for kind, change := range map[string]func(*Fields){
					"plain":                 func(*Fields) {},
					"suspended":             func(f *Fields) { f.Suspended = true },
					"certificate":           func(f *Fields) { f.Certificate = certificate },
					"suspended-certificate": func(f *Fields) { f.Suspended, f.Certificate = true, certificate },
					"full-htaccess":         func(f *Fields) { f.FullHtaccess = true },
				} {
					f := tr.fields()
					f.Domain, f.Challenges = kind+".example", challenges
					f.Names = []string{f.Domain}
					change(&f)
					text, err := template.Render(f)
					if err != nil {
						t.Fatal(err)
					}
					if name == "apache2" {
						text = throughMount(text, tr.parent)
					}
					beside += text
					list = append(list, attack{
						open: kind, host: f.Domain, get: "/.well-known/acme-challenge/token", shows: "key authorization",
						files:    map[string]string{".well-known/acme-challenge/token": "the customer's"},
						htaccess: "Require all denied\nRedirect / http://elsewhere.example/\nErrorDocument 404 no\n",
					})
					want = append(want, kind)
					if f.Certificate != "" {
						list = append(list, attack{open: kind + " redirects", host: f.Domain, get: "/a?b=c", shows: "https://" + f.Domain + "/a?b=c"})
						want = append(want, kind+" redirects")
					}
				}
				return beside, list
			})
			if err != nil {
				t.Fatal(err)
			}
			for _, kind := range want {
				if !slices.Contains(got, kind) {
					t.Errorf("not so: %s", kind)
				}
			}
		})
	}
}
