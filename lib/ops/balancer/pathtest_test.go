package balancer

import (
	"context"
	"log/slog"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/lb/health"
	"iwx/lib/local"
	"iwx/lib/ops/balancer/pathtest"
	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

// Tests and reports pass through the channel unchanged, and nobody waits for a node that is silent or has no daemon.
func TestCollectReports(t *testing.T) {
	s := &local.Server{Paths: host.Paths{Run: t.TempDir()}}
	port := testenv.FreePort(t, "127.0.0.1")
	order := &cluster.PathTest{Nonce: "abc", Ports: []netip.AddrPort{port}, Paths: []cluster.TestedPath{{VIP: port.Addr(), Manager: port.Addr().Next()}}}
	want := &cluster.PathTestReport{Nonce: "abc", Came: []netip.Addr{port.Addr()}, Ports: map[netip.AddrPort]health.Outcome{port: "refused"}}
	hub := &channel.Hub{Log: slog.New(slog.DiscardHandler), Services: channel.Services{
		pathtest.Service: channel.Answering(func(_ context.Context, got cluster.PathTest) *cluster.PathTestReport {
			if !reflect.DeepEqual(&got, order) {
				t.Errorf("the node got %+v", got)
			}
			return want
		}),
	}}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	go hub.Serve(ctx, s.Run)
	nodes := []cluster.Node{{}, {ID: "silent", SilentSince: time.Now()}, {ID: "once", Status: cluster.Status{Once: true}}} // The hub answers for the empty ID.
	reports := collectReports(ctx, s, nodes, map[string]*cluster.PathTest{"": order, "silent": order, "once": order})
	if ctx.Err() != nil || len(reports) != 1 || !reflect.DeepEqual(reports[""], want) {
		t.Errorf("got %+v, %v", reports, ctx.Err())
	}
}
