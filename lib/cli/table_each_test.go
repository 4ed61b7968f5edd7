package cli

import (
	"bytes"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"unsafe"
	"weak"

	"iwx/lib/sys/human"
)

// large is a row with a long text, which tables for people do not print.
type large struct{ text string }

func largeTable() Table[large] {
	return Table[large]{Singular: "row", Plural: "rows", Columns: []Column[large]{
		{Name: "word", Value: func(l large) any { return human.Mark{Text: l.text[:4], Level: human.Good} }},
		{Name: "line", Value: func(l large) any { return human.Text(l.text) }},
		{Name: "rest", Value: func(l large) any { return human.Text(l.text) }, Detail: true},
	}}
}

// TestWriteEach: each row is printed as it comes, and not kept in memory.
func TestWriteEach(t *testing.T) {
	const rows, size = 200, 4 << 10
	for name, o := range map[string]Output{
		"a person": {}, "exact": {Exact: true}, "columns": {Columns: []string{"line", "rest"}},
		"-H": {NoHeader: true}, "-H, all columns": {NoHeader: true, Columns: []string{"word", "line", "rest"}}, "JSON": {JSON: true},
	} {
		t.Run(name, func(t *testing.T) {
			var out bytes.Buffer
			var first weak.Pointer[byte]
			err := largeTable().WriteEach(sampleContext(&out), o, func(print func(large) error) error {
				for i := range rows {
					b := []byte(fmt.Sprintf("%04d\n", i) + strings.Repeat("x", size))
					if i == 0 {
						first = weak.Make(&b[0])
					}
					if err := print(large{unsafe.String(&b[0], len(b))}); err != nil {
						return err
					}
				}
				runtime.GC()
				if first.Value() != nil {
					t.Error("the first row is in memory yet")
				}
				if !o.Human() && !strings.Contains(out.String(), "0100") {
					t.Error("nothing is printed before the last row")
				}
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
			for i := range rows {
				if !strings.Contains(out.String(), fmt.Sprintf("%04d", i)) {
					t.Fatalf("row %d is missing", i)
				}
			}
		})
	}
}

// TestWriteEachMany: a person's table of many rows is printed before the last one, as a short one is.
func TestWriteEachMany(t *testing.T) {
	const rows = 12_000
	var out bytes.Buffer
	err := nodeTable().WriteEach(sampleContext(&out), Output{}, func(print func(node) error) error {
		for i := range rows {
			if err := print(sampleNodes()[i%2]); err != nil {
				return err
			}
		}
		if out.Len() == 0 {
			t.Error("nothing is printed before the last row")
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	var short bytes.Buffer
	if err := nodeTable().Write(sampleContext(&short), Output{}, sampleNodes()[:2]); err != nil {
		t.Fatal(err)
	}
	head, body, _ := strings.Cut(short.String(), "\n")
	if want := head + "\n" + strings.Repeat(body, rows/2); out.String() != want {
		t.Errorf("%.400s\nwant\n%.400s", &out, want)
	}
}

// TestWriteEachFolds: on a narrow terminal, a text stays below its own row in all parts of a long table.
func TestWriteEachFolds(t *testing.T) {
	_, tty := newTerminal(t)
	defer tty.Close()
	const rows, long = 5002, "a text that is too long for the terminal's line"
	const below = "    text: a text that is too long for\n      the terminal's line\n"
	for _, firstLong := range []int{0, 5000} {
		table := Table[int]{Columns: []Column[int]{
			{Name: "row", Value: func(int) any { return "web" }},
			{Name: "text", Wrap: true, Value: func(i int) any {
				if i < firstLong {
					return "ok"
				}
				return long
			}},
		}}
		out := &frame{terminal: tty}
		err := table.WriteEach(sampleContext(out), Output{}, func(print func(int) error) (err error) {
			for i := 0; i < rows && err == nil; i++ {
				err = print(i)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		want := "ROW\n" + strings.Repeat("web\n"+below, rows-firstLong)
		if firstLong > 0 { // the columns change, so there is a second header
			want = "ROW  TEXT\n" + strings.Repeat("web  ok\n", firstLong) + want
		}
		if got := out.String(); got != want {
			t.Errorf("long texts from row %d: it ends with\n%s\nwant\n%s", firstLong, got[len(got)-200:], want[len(want)-200:])
		}
	}
}

// TestWriteEachFails: an error while reading rows, or while printing, ends the output.
func TestWriteEachFails(t *testing.T) {
	broken, away := errors.New("cannot be read"), errors.New("away")
	for name, o := range map[string]Output{"a person": {}, "-H": {NoHeader: true}, "JSON": {JSON: true}} {
		err := nodeTable().WriteEach(sampleContext(&bytes.Buffer{}), o, func(print func(node) error) error {
			return errors.Join(print(sampleNodes()[0]), broken)
		})
		if !errors.Is(err, broken) {
			t.Errorf("%s: %v, want %v", name, err, broken)
		}
		printed := 0
		err = nodeTable().WriteEach(sampleContext(brokenWriter{away}), o, func(print func(node) error) error {
			for range 10_000 {
				printed++
				if err := print(sampleNodes()[0]); err != nil {
					return err
				}
			}
			return nil
		})
		if !errors.Is(err, away) || !o.Human() && printed == 10_000 {
			t.Errorf("%s: %v after %d rows", name, err, printed)
		}
	}
}
