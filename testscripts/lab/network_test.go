package main

import (
	"os"
	"slices"
	"sync"
	"testing"

	"iwx/lib/sys/testenv"
)

// TestDialLeavesTheProcessOutside: after any number of connections, the lab's process is not in the
// lab's network, whose processes it ends.
func TestDialLeavesTheProcessOutside(t *testing.T) {
	testenv.NeedRoot(t)
	n, err := NewNetwork(t.Context(), "iwx-lab-dial")
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	var group sync.WaitGroup
	for range 200 {
		group.Go(func() {
			if conn, err := n.dial(t.Context(), "127.0.0.1:1"); err == nil {
				conn.Close()
				t.Error("somebody answers")
			}
		})
	}
	group.Wait()
	if pids := n.processes(); slices.Contains(pids, os.Getpid()) {
		t.Fatal("Close would end this process")
	}
}
