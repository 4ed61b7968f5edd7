package pagecache

import (
	"testing"

	"iwx/lib/sys/testenv"
)

func TestCheckAcceptsTheInstalledVarnish(t *testing.T) {
	testenv.Need(t, "varnishd")
	if err := Check(t.Context()); err != nil {
		t.Fatal(err)
	}
}
