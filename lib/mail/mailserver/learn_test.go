package mailserver

import (
	"os"
	"path/filepath"
	"testing"
)

// TestOwnBayes: a classifier that the administrator keeps in Redis is left alone.
func TestOwnBayes(t *testing.T) {
	s := &server{Places: PlacesAt(t.TempDir()), spec: &Spec{}, filter: true}
	path := s.local(bayesFile)
	if s.filterFiles()[path] == "" {
		t.Error("the classifier is not configured")
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(s.local("redis.conf"), []byte("servers = \"localhost\";\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	if s.filterFiles()[path] != "" {
		t.Error("the classifier is moved out of Redis")
	}
}
