package sockets

import (
	"io"

	"iwx/lib/sys/panics"
)

// Join copies data in both directions between two connections, until one direction ends. It then closes
// both.
func Join(a, b io.ReadWriteCloser) {
	copyTo := func(to, from io.ReadWriteCloser) error {
		defer to.Close()
		defer from.Close()
		_, err := io.Copy(to, from)
		return err
	}
	ended := panics.Start(func() error { return copyTo(a, b) })
	_ = copyTo(b, a)
	<-ended
}
