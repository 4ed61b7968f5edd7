package maintenance

import (
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/balancer/client"
)

func TestPlanExplainsOnlyTheServerUnderWay(t *testing.T) {
	running := &Plan{Servers: []string{"web1", "web2"}}
	for name, c := range map[string]struct {
		plan       *Plan
		kind, node string
		want       bool
	}{
		"its pool":              {running, condition.KindPool, "web1", true},
		"the paused failover":   {running, condition.KindFailover, "", true},
		"the next server":       {running, condition.KindPool, "web2", false},
		"its halted queue":      {running, condition.KindQueue, "web1", false},
		"its failed sites":      {running, condition.KindSites, "web1", false},
		"no plan":               {nil, condition.KindPool, "", false},
		"a plan that stopped":   {&Plan{Servers: running.Servers, Error: "timed out"}, condition.KindPool, "web1", false},
		"iwx is upgraded first": {&Plan{Servers: running.Servers, First: []string{"web2"}}, condition.KindPool, "web1", false},
	} {
		if got := c.plan.Explains(condition.Condition{Kind: c.kind, Node: c.node, Severity: condition.Failed}); got != c.want {
			t.Errorf("%s: explained is %t", name, got)
		}
	}
}

func TestLastServerOfAServiceCannotBeSpared(t *testing.T) {
	v := &view{services: []lb.ServiceReport{
		{Members: []lb.MemberReport{{Name: "web1"}, {Name: "web2"}, {Name: "web3"}}},
		{Members: []lb.MemberReport{{Name: "web1"}, {Name: "web2", Draining: true}}},
	}}
	for name, want := range map[string]bool{"web1": false, "web2": true, "web3": true} {
		if err := v.canSpare(name); (err == nil) != want {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestOnlyARealLackHoldsUpTheSwitchover(t *testing.T) {
	for _, minor := range []bool{true, false} {
		standby := nodestatus.Row{}
		standby.Name, standby.Status.Reboot = "web1", &cluster.RebootStatus{}
		mirror := &cluster.MirrorStatus{Lacks: []cluster.Lack{{Name: "something", Minor: minor}}}
		standby.Conditions = nodestatus.Standby(mirror, time.Now())
		server := &local.Server{Identity: &cluster.Identity{Name: "manager"}, Caller: local.Caller{Now: time.Now}}
		v := &view{Balancing: &client.Balancing{Server: server}, nodes: []nodestatus.Row{standby}, standby: "web1"}
		if err := v.canSwitch(); (err == nil) != minor {
			t.Errorf("with a lack whose Minor is %t: %v", minor, err)
		}
	}
}
