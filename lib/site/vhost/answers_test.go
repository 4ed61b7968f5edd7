package vhost

import (
	"fmt"
	"path/filepath"
	"testing"
)

// TestHowToHide: a rehearsal needs no mount for a file in the directory of virtual hosts, unless that is included by name.
func TestHowToHide(t *testing.T) {
	s := &Server{Root: t.TempDir(), config: "/apache2.conf", sites: "/sites"}
	write(t, s.Root+"/apache2.conf", "Include sites/named.conf\nInclude sites/*.conf\n")
	names, replaced, err := s.howToHide([]string{s.Root + "/sites/a.conf", s.Root + "/sites/named.conf", s.Root + "/sites/below/b.conf"})
	if got, want := fmt.Sprint(names, replaced), fmt.Sprintf("map[a.conf:true] [%s/sites/named.conf %[1]s/sites/below/b.conf]", s.Root); err != nil || got != want {
		t.Errorf("%s, %v; want %s", got, err, want)
	}
}

// TestRehearsalHidesAllFiles: Apache accepts the configuration also if its Include has to match a file.
func TestRehearsalHidesAllFiles(t *testing.T) {
	s := installed(t)["apache2"]
	(&crowded{Server: s, t: t}).replace(s.belowRoot(s.config), "IncludeOptional", "Include")
	hidden := filepath.Join(s.belowRoot(s.sites), "by-hand.conf")
	write(t, hidden, "Nonsense\n")
	config, err := s.rehearsalConfig(t.TempDir(), &Rehearsal{Hidden: []string{hidden}}, false)
	if err == nil {
		err = s.testConfigFile(t.Context(), config)
	}
	if err != nil {
		t.Error(err)
	}
}
