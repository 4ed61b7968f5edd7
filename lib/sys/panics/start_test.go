package panics

import (
	"errors"
	"io"
	"testing"
)

func TestGoroutinesReportPanics(t *testing.T) {
	errs := Each(3, 2, func(i int) error { return []error{nil, io.EOF}[i] })
	if errs[0] != nil || errs[1] != io.EOF || !errors.As(errs[2], new(*Panic)) {
		t.Errorf("Each: %v", errs)
	}
	if err := <-Start(func() error { panic("broken") }); !errors.As(err, new(*Panic)) {
		t.Errorf("Start: %v", err)
	}
}
