package setup

import (
	"slices"
	"strings"

	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
)

// ConfirmSharedHomes asks before an administrator's home becomes part of a share. Root on any node could then change that
// user's keys or shell profile, and so take over the manager.
func (here *Host) ConfirmSharedHomes(shares []string, yes bool) error {
	groups, err := host.ReadEntries(here.inRoot("etc/group"))
	if err != nil {
		return err
	}
	var administrators []string
	for _, group := range groups {
		if len(group) == 4 && slices.Contains([]string{"sudo", "wheel", "admin"}, group[0]) {
			administrators = append(administrators, strings.Split(group[3], ",")...)
		}
	}
	users, err := host.ReadEntries(here.inRoot("etc/passwd"))
	if err != nil {
		return err
	}
	var exposed []string
	for _, user := range users {
		isShared := len(user) == 7 && slices.ContainsFunc(shares, func(share string) bool { return host.Within(user[5], share) })
		if isShared && slices.Contains(administrators, user[0]) {
			exposed = append(exposed, user[0])
		}
	}
	if exposed == nil || yes {
		return nil
	}
	here.Notef("a compromised node could take over this server through the home of: %s", human.JoinAtMost(exposed, 5))
	here.Notef("hint: to keep a home out of the share, while that user is logged out: usermod -m -d /var/local/%s %[1]s", exposed[0])
	return here.Ask("share the homes of these administrators too?")
}
