// Package suite identifies this build of iwx.
package suite

// Version is the version of the suite. make sets it with -ldflags "-X iwx/lib/sys/suite.Version=0.2.2700",
// where the last number is that of the commits (packaging/version); go build does not count them.
// Servers work together if their second numbers are the same or neighbours.
var Version = "0.2-dev"
