package lifecycle

import (
	"testing"

	"iwx/lib/site"
)

func TestRedirectKeepsHTTPS(t *testing.T) {
	gone := &site.Site{Domain: "a.example", Aliases: []string{"*.a.example"}, Certificate: "1", Account: site.Account{User: "a"}}
	const want = "iwx-site add a.example --owner a --alias '*.a.example' --tls auto --redirect https://b.example/"
	if got := redirectCommand(gone, &site.Site{Domain: "b.example", Challenges: "/c"}); got != want {
		t.Errorf("got %s", got)
	}
}
