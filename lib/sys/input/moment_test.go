package input_test

import (
	"testing"
	"time"
	_ "time/tzdata"

	"iwx/lib/sys/input"
)

func TestMoment(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]string{
		"14:30": "2026-12-19T14:30:00+01:00", "2026-12-01": "2026-12-01T00:00:00+01:00", "2026-10-25T02:30:00+02:00": "2026-10-25T02:30:00+02:00",
		"2026-03-29 02:30": "", "2026-10-25 02:30": "", "2026-10-25 03:30": "2026-10-25T03:30:00+01:00",
	} {
		got, err := input.Moment(text, time.Date(2026, 12, 20, 12, 0, 0, 0, berlin))
		if (err != nil) != (want == "") || err == nil && got.Format(time.RFC3339Nano) != want {
			t.Errorf("%s: %v, %v", text, got, err)
		}
	}
}
