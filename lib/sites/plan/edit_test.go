package plan

import (
	"slices"
	"testing"

	"iwx/lib/site"
)

// TestIndexWithSpaces: names are separated as people separate them in a sentence, too.
func TestIndexWithSpaces(t *testing.T) {
	s := &site.Site{}
	if err := setPages(s, []string{"index.php", " index.html"}, ""); err != nil || !slices.Equal(s.Index, []string{"index.php", "index.html"}) {
		t.Errorf("%q, %v", s.Index, err)
	}
	if err := setPages(s, []string{"index.php index.html"}, ""); err == nil {
		t.Errorf("two names are taken for one: %q", s.Index)
	}
}
