package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"iwx/lib/sys/process"
)

// mark is the variable that all programs of a script inherit on this machine.
func (l *Lab) mark() string { return "IWX_LAB=" + l.dir }

// endClients kills the programs that a script runs on this machine. testscript only interrupts those that it has started
// itself, and then waits until their children have closed their output too.
func (l *Lab) endClients() {
	var inside []int
	if l.net != nil {
		inside = l.net.processes()
	}
	table, _ := process.List()
	for _, p := range table {
		environment, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", p.PID))
		// A shared connection overwrites its environment. It keeps the output of a killed ssh open until the command ends.
		isLogin := p.Name == "ssh" && slices.Contains(inside, p.PID)
		if isLogin || slices.Contains(strings.Split(string(environment), "\x00"), l.mark()) {
			syscall.Kill(p.PID, syscall.SIGKILL)
		}
	}
}

// endClientsAfter keeps killing a script's programs from the end of ctx until stop is called. testscript takes no
// context, so this is how its exec and wait are interrupted.
func (l *Lab) endClientsAfter(ctx context.Context) (stop func()) {
	stopping, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for {
			select {
			case <-stopping:
				return
			case <-time.After(200 * time.Millisecond):
			}
			if ctx.Err() != nil {
				l.endClients()
			}
		}
	}()
	return func() {
		close(stopping)
		<-stopped
	}
}
