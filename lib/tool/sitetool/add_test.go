package sitetool

import (
	"slices"
	"strings"
	"testing"

	"iwx/lib/cli"
)

// TestSitesFromDocument: a list that was copied from a page or a document has no-break spaces.
func TestSitesFromDocument(t *testing.T) {
	c := &cli.Context{Context: t.Context(), Stdin: strings.NewReader("a.example\u00a0alias=www.a.example\r\n\u00a0\r\n")}
	list, err := (&addVerb{From: "-"}).requests(c)
	if err != nil || len(list) != 1 || list[0].Domain != "a.example" || !slices.Equal(list[0].Alias, []string{"www.a.example"}) {
		t.Errorf("%+v, %v", list, err)
	}
}

func TestLinesKeepTheirOwnRules(t *testing.T) {
	c := &cli.Context{Context: t.Context(), Stdin: strings.NewReader("a.example cache-ignore=a\nb.example cache-ignore=b\n")}
	v := &addVerb{From: "-"}
	v.CacheIgnore = append(make([]string, 0, 4), "all")
	list, err := v.requests(c)
	if err != nil || !slices.Equal(list[0].CacheIgnore, []string{"all", "a"}) {
		t.Errorf("%+v, %v", list, err)
	}
}
