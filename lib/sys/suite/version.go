// Package suite identifies this build of iwx.
package suite

import (
	"fmt"
	"strings"
)

// Version is the version of the suite. make sets it with -ldflags "-X iwx/lib/sys/suite.Version=0.2.2700",
// where the last number is that of the commits (packaging/version); go build does not count them.
var Version = "0.2-dev"

// Oldest is the oldest release that works in one cluster with this version. packaging/members checks for it too.
const Oldest = "0.2.3587"

// oldestLocal is what Oldest calls itself if it was built from a shallow clone; see packaging/version.
const oldestLocal = "0.2.3388+local"

// IsTooOld reports whether a version is known to be from before Oldest.
func IsTooOld(version string) bool {
	if strings.HasPrefix(version, "0.1.") || version == "0.1-dev" {
		return true
	}
	var commits int
	_, err := fmt.Sscanf(version, "0.2.%d", &commits)
	return err == nil && commits < 3587 && version != oldestLocal
}
