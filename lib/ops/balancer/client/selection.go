package client

import (
	"context"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/lb"
	"iwx/lib/sys/lists"
)

// Select returns the servers that a selection picks; see cluster.Selection.
func (b *Balancing) Select(include, exclude []string) ([]lb.Server, error) {
	known := lists.Map(b.Servers, func(s lb.Server) string { return s.Name })
	names, err := cluster.Selection{Include: include, Exclude: exclude}.Expand(known, "server")
	var servers []lb.Server
	for _, name := range names {
		id, err := b.Find(name)
		if err != nil {
			return nil, err
		}
		servers = append(servers, lb.Server{ID: id, Name: name})
	}
	return servers, err
}

// Drains are the drains of several servers.
type Drains []Drain

// Drains returns a drain of all services for each selected server.
func (b *Balancing) Drains(include string, exclude []string) (Drains, error) {
	servers, err := b.Select([]string{include}, exclude)
	return lists.Map(servers, func(s lb.Server) Drain { return Drain{Node: s.Name} }), err
}

// Begin drains the servers.
func (list Drains) Begin(ctx context.Context, b *Balancing) error {
	return list.each(func(d Drain) error { return d.Begin(ctx, b) })
}

// End ends the drains.
func (list Drains) End(ctx context.Context, b *Balancing) error {
	return list.each(func(d Drain) error { return d.End(ctx, b) })
}

// Wait is Drain.Wait with one limit for all servers.
func (list Drains) Wait(ctx context.Context, b *Balancing, limit time.Duration) error {
	began, left := b.Now(), limit
	return list.each(func(d Drain) error {
		err := d.Wait(ctx, b, left)
		if limit > 0 {
			left = max(limit-b.Now().Sub(began), time.Second) // The next server needs a moment to be looked at.
		}
		return err
	})
}

func (list Drains) each(do func(Drain) error) error {
	for _, d := range list {
		if err := do(d); err != nil {
			return err
		}
	}
	return nil
}
