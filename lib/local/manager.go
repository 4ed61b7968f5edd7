package local

import (
	"context"
	"encoding/json"
	"time"

	"iwx/lib/cluster"
)

// ManagerName returns the name of the manager that a node has last heard from, or "" if its profile does not say.
func (s *Server) ManagerName() string {
	if s.Store == nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second) // It is only for messages.
	defer cancel()
	saved, err := s.Store.Profile().Load(ctx)
	if err != nil {
		return ""
	}
	for _, item := range saved.Desired.Items {
		var spec cluster.ManagerSpec
		if item.Kind == cluster.KindManager && json.Unmarshal(item.Spec, &spec) == nil {
			return spec.Name
		}
	}
	return ""
}

// ManagerPlace says where a node's manager is, for messages: "192.0.2.1 (web1)".
func (s *Server) ManagerPlace() string {
	address, name := s.Identity.Manager.Addr().String(), s.ManagerName()
	if name == "" {
		return address
	}
	return address + " (" + name + ")"
}
