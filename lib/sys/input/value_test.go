package input

import (
	"math"
	"testing"
	"time"
)

func TestNumber(t *testing.T) {
	for text, want := range map[string]int64{"050": 50, "0": 0, "255": 255, " 7\u00a0": 7} {
		if got, err := Number(text, 0, 255); err != nil || got != want {
			t.Errorf("%q: %d, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "256", "-1", "+5", "0x10", "0b1", "0o17", "1_0", "1e2", "1.5", "1,000", "5%", "99999999999999999999"} {
		if got, err := Number(text, 0, 255); err == nil || err.Error() != `"`+text+`" is not a whole number from 0 to 255` {
			t.Errorf("%q: %d, %v", text, got, err)
		}
	}
	if _, err := Number("0", 1, math.MaxInt64); err == nil || err.Error() != `"0" is not a whole number, 1 or more` {
		t.Error(err)
	}
}

func TestSize(t *testing.T) {
	for text, want := range map[string]int64{
		"500M": 500 << 20, "5G": 5 << 30, "050G": 50 << 30, "1T": 1 << 40, "5g": 5 << 30, "5GB": 5 << 30, "5 GiB": 5 << 30, "512\u00a0MB": 512 << 20,
	} {
		if got, err := Size(text); err != nil || got != want {
			t.Errorf("%q: %d, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "0G", "500", "5K", "-5G", "1.5G", "5Gb5", "1000000G", "0x5G"} {
		if got, err := Size(text); err == nil {
			t.Errorf("%q: %d", text, got)
		}
	}
}

func TestDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"0": 0, "90s": 90 * time.Second, "7d": 168 * time.Hour, "1d12h": 36 * time.Hour, "1h30m": 90 * time.Minute, "010m\u00a0": 10 * time.Minute,
	} {
		if got, err := Duration(text); err != nil || got != want {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "d", "5", "-5m", "+5m", "-1d", "1.5d", "1d-1h", "106752d", "999999999d", "1h1d", "soon"} {
		if got, err := Duration(text); err == nil {
			t.Errorf("%q: %v", text, got)
		}
	}
}

func TestTime(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Skip(err)
	}
	now := time.Date(2026, 3, 30, 12, 0, 0, 0, berlin)
	for text, want := range map[string]string{
		"2026-03-20":           "2026-03-20 23:59:59",
		"2026-03-29":           "2026-03-29 23:59:59", // this day has 23 hours
		"2026-03-20 14:30":     "2026-03-20 14:30:59",
		"2026-03-20 14:30:05":  "2026-03-20 14:30:05",
		"2026-03-20T14:30":     "2026-03-20 14:30:59",
		"2026-03-20T12:30:05Z": "2026-03-20 13:30:05",
		"20.3.2026, 14:30":     "2026-03-20 14:30:59",
		"20 March 2026":        "2026-03-20 23:59:59",
		"Mar 20, 2026 9:05":    "2026-03-20 09:05:59",
		" Yesterday  14:30 ":   "2026-03-29 14:30:59",
		"yesterday":            "2026-03-29 23:59:59",
		"today 8:00":           "2026-03-30 08:00:59",
		"11:00":                "2026-03-30 11:00:59",
		"12:00":                "2026-03-30 12:00:59",
		"13:00":                "2026-03-29 13:00:59",
		"now":                  "2026-03-30 12:00:00",
		"3 days ago":           "2026-03-27 12:00:00",
		"1 week":               "2026-03-23 12:00:00",
		"2h":                   "2026-03-30 10:00:00",
		"90 min ago":           "2026-03-30 10:30:00",
	} {
		if got, err := Time(text, now); err != nil || got.In(berlin).Format(time.DateTime) != want {
			t.Errorf("%q: %s, %v; want %s", text, got.In(berlin).Format(time.DateTime), err, want)
		}
	}
	for _, text := range []string{"", "25:00", "2026-13-01", "soon", "yesterday 14:99", "now 14:30", "3", "-2h", "20/3/2026"} {
		if got, err := Time(text, now); err == nil {
			t.Errorf("%q: %s, want an error", text, got)
		}
	}
}
