package disk

import (
	"testing"
	"time"

	"iwx/lib/site"
)

func TestDue(t *testing.T) {
	at := time.Unix(1e9, 0)
	ann := &site.Site{Account: site.Account{User: "ann", UID: 20000}}
	for took, interval := range map[time.Duration]time.Duration{time.Second: time.Hour, 15 * time.Minute: 5 * time.Hour, 3 * time.Hour: 24 * time.Hour} {
		f := Figures{key(ann): {At: at}, "bob:20001": {At: at, Took: took}}
		if f.Due(at.Add(interval-time.Second))(ann) || !f.Due(at.Add(interval))(ann) {
			t.Errorf("measuring takes %s: not due after exactly %s", took, interval)
		}
		if !f.Due(at)(&site.Site{Account: site.Account{User: "ann", UID: 20002}}) {
			t.Error("a new user with the name of a former one is not due")
		}
	}
}
