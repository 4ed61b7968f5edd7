package mail

import (
	"strings"
	"testing"

	"iwx/lib/cluster"
	"iwx/lib/local"
)

func TestBackupOnManager(t *testing.T) {
	for names, notes := range map[string]int{"": 0, "web2": 0, "web1 web2": 0, "web1": 1, "WEB1": 1} {
		server := &local.Server{Identity: &cluster.Identity{Name: "web1"}}
		server.Config.Mail.BackupMX = strings.Fields(names)
		if got := backupOnManager(server); len(got) != notes {
			t.Errorf("%q: %v", names, got)
		}
	}
}
