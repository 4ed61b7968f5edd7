// Package usage measures how busy a server is. Servers do that only when they are asked, and store nothing.
package usage

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/local"
	"iwx/lib/sys/host"
)

// Service is the name of the call by which the manager asks a node.
const Service = "usage"

// askLimit is the time that a node has to answer.
const askLimit = 5 * time.Second

// Usage is the state of a server at one moment.
type Usage struct {
	Load       float64 `json:"load"`        // the average of the last minute; see proc_loadavg(5)
	FreeMemory uint64  `json:"free_memory"` // the bytes that programs can still get without swapping
	FreeDisk   uint64  `json:"free_disk"`   // the bytes that are free in the file system of /var
}

// Measure returns the usage of the server below root. What it cannot read is zero.
func Measure(root string) (u Usage) {
	load, _ := os.ReadFile("/proc/loadavg")
	_, _ = fmt.Sscan(string(load), &u.Load)
	memory, _ := os.ReadFile("/proc/meminfo")
	_, available, _ := strings.Cut(string(memory), "MemAvailable:")
	_, _ = fmt.Sscan(available, &u.FreeMemory)
	u.FreeMemory <<= 10
	disk, _ := host.FilesystemOf(root + "/var")
	u.FreeDisk = disk.Free
	return u
}

// Serve returns the node's side of Service.
func Serve(root string) channel.Service {
	return channel.Answering(func(context.Context, struct{}) Usage { return Measure(root) })
}

// Ask returns the usage of a node. On that node itself, it measures it.
func Ask(ctx context.Context, server *local.Server, node *cluster.Node) (u Usage, err error) {
	if !server.IsManager() {
		return Measure(server.Root), nil
	}
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	err = channel.Ask(ctx, server.Run, node, Service, struct{}{}, &u)
	return u, err
}
