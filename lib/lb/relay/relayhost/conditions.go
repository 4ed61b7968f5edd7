package relayhost

import (
	"crypto/sha256"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/converge/firewall"
	"iwx/lib/lb"
	"iwx/lib/lb/relay"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// hasAllowList is the state of a condition that is ok, and only tells the manager about a port's allow-list.
const hasAllowList = "allow-list"

func portItem(port uint16) string { return fmt.Sprint("port ", port) }

// UFWConditions describes what ufw means for the visitors of the relay in a server's profile.
func UFWConditions(profile []converge.Item) (list []condition.Condition) {
	spec := converge.SpecOf[relay.Spec](profile, relay.Kind)
	if !spec.Addr.IsValid() || spec.OneMachine() {
		return nil
	}
	for _, r := range restrictions(spec) {
		c := condition.Condition{Kind: condition.KindUFW, Item: portItem(r.Port)}
		switch {
		case !spec.FollowsUFW:
			c.State, c.Severity = "not enforced", condition.Warning
			c.Detail = "the balancer's visitors pass ufw's allow-list or rate limit"
			c.Hint = "review ufw's rules on {nodes}, then on the manager: iwx-cluster-setup config set lb.follow_ufw=true"
		case r.Only != nil:
			c.State, c.Detail = hasAllowList, describeAllowList(r, spec.Cluster)
		default:
			continue
		}
		list = append(list, c)
	}
	return list
}

// describeAllowList returns a short text that is the same on two servers if they admit the same visitors.
func describeAllowList(r firewall.Restriction, cluster []netip.Prefix) string {
	const named = 3
	outside := lists.Filter(r.Only, func(network netip.Prefix) bool { return !slices.ContainsFunc(cluster, network.Overlaps) })
	names := lists.Map(outside, netip.Prefix.String)
	text := "admits only " + human.JoinAtMost(names, named)
	if len(names) > named {
		text += fmt.Sprintf(" (list %.3x)", sha256.Sum256([]byte(strings.Join(names, " "))))
	}
	return text
}

// Reporter is a server with the conditions that it has reported.
type Reporter struct {
	ID, Name   string // the manager has no name here
	Conditions []condition.Condition
}

// CompareAllowLists returns a warning for each server that shuts out visitors whom another member of a pool admits.
func CompareAllowLists(policies []lb.Policy, servers []Reporter) (list []condition.Condition) {
	for _, p := range policies {
		members := lists.Filter(servers, func(s Reporter) bool { return p.HasMember(s.ID) })
		details := lists.Map(members, func(s Reporter) string { return s.allowList(p.ServerPort) })
		if len(lists.Unique(details)) < 2 {
			continue
		}
		for i, s := range members {
			if details[i] == "" {
				continue
			}
			list = lists.AppendNew(list, condition.Condition{
				Kind: condition.KindUFW, Item: portItem(p.ServerPort), Node: s.Name, State: "shuts out visitors",
				Severity: condition.Warning, Detail: "it " + details[i] + ", unlike other servers of the pool",
				Hint: "give all servers of the pool the same rules for that port; to compare them: iwx-node exec -- ufw status",
			})
		}
	}
	return list
}

func (s Reporter) allowList(port uint16) string {
	for _, c := range s.Conditions {
		if c.Kind == condition.KindUFW && c.State == hasAllowList && c.Item == portItem(port) {
			return c.Detail
		}
	}
	return ""
}
