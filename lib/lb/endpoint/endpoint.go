// Package endpoint serves the HTTP health endpoint of a server for an external balancer: GET
// /SERVICE answers 200 while the service takes traffic here, and 503 with the reason while it
// does not; GET / lists all services as JSON.
//
// It answers from its own checks, so that frequent requests cost the services nothing. It serves
// only an allow-list, and needs no privileges: its settings and the state of the server are in
// two files that everybody may read.
package endpoint

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"

	"iwx/lib/converge"
	"iwx/lib/lb/health"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
)

// Kind is the kind of the profile's item for the endpoint.
const Kind = "endpoint"

// Spec holds the settings of the endpoint.
type Spec struct {
	Listen   netip.AddrPort `json:"listen"`
	Allow    []netip.Prefix `json:"allow"` // may connect, besides this server itself
	Services []Service      `json:"services"`
}

// Service is a service of this server. A service with several virtual addresses appears once for
// each different check.
type Service struct {
	Name    string         `json:"name"` // lb.Policy.Name
	Addr    netip.AddrPort `json:"addr"` // where it answers
	Check   health.Check   `json:"check"`
	Drained bool           `json:"drained,omitempty"` // it should get no new connections
}

// Item returns the item for the endpoint.
func Item(spec Spec) (converge.Item, error) { return converge.Make(Kind, "http", spec) }

// Readiness says whether the server may take traffic.
type Readiness struct {
	Reason string `json:"unready"` // why it should get no traffic; "" if it may
	Added  bool   `json:"added"`   // it was ready at least once since it started

	Broken map[string]string `json:"broken,omitempty"` // why single services may not take it: see lb.View.EndpointAnswers
}

// Next returns the readiness after a new check: unready is the reason why the server may not be
// added, and unfit why it may not stay. A changed profile makes it unready for a moment, which
// does not take out a server that was added.
func (s Readiness) Next(unready, unfit string) Readiness {
	if !s.Added && unready != "" {
		return Readiness{Reason: unready}
	}
	return Readiness{Reason: unfit, Added: true}
}

// Files is the directory of the two files, with mode 0755: /run/iwx-health.
type Files string

func (f Files) spec() string      { return filepath.Join(string(f), "endpoint.json") }
func (f Files) readiness() string { return filepath.Join(string(f), "standing.json") } // the name in released versions

// Spec reads the settings. Without the file, the error says that external balancing is off.
func (f Files) Spec() (spec Spec, err error) {
	err = read(f.spec(), &spec)
	if errors.Is(err, fs.ErrNotExist) {
		err = fault.Hint(fault.New(fault.Failed, "this server has no health endpoint: external balancing is off"), "enable it on the manager: iwx-lb external on")
	}
	return spec, err
}

// Wanted reports whether the server should have an endpoint.
func (f Files) Wanted() bool {
	return atomicfile.Exists(f.spec())
}

// Readiness reads the server's readiness. Until it is written, the server gets no traffic.
func (f Files) Readiness() (s Readiness, err error) {
	err = read(f.readiness(), &s)
	if errors.Is(err, fs.ErrNotExist) {
		return Readiness{Reason: "it is not yet known whether this server can take traffic"}, nil
	}
	return s, err
}

// WriteReadiness writes the server's readiness, if it has changed.
func (f Files) WriteReadiness(s Readiness) error { return write(f.readiness(), s) }

// WriteSpec writes the settings, if they have changed.
func (f Files) WriteSpec(s Spec) error { return write(f.spec(), s) }

// Remove removes both files.
func (f Files) Remove() error {
	return errors.Join(atomicfile.Remove(f.spec()), atomicfile.Remove(f.readiness()))
}

// write writes a value as JSON, unless the file has it already.
func write(name string, value any) error {
	data, err := json.Marshal(value)
	if err != nil {
		return err
	}
	if old, err := os.ReadFile(name); err == nil && string(old) == string(data) {
		return nil
	}
	return atomicfile.WriteWithDir(name, data, 0o644)
}

// read reads JSON. The error wraps fs.ErrNotExist if there is no file.
func read(name string, into any) error {
	data, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	return fault.Wrap(json.Unmarshal(data, into), "%s", name)
}

// Unit is the systemd unit of the endpoint.
const Unit = "iwx-health.service"

// Applier starts and stops the endpoint, and writes its settings. It is the converge.Applier of
// Kind.
type Applier struct {
	Files     Files
	Systemctl func(ctx context.Context, verb string, units ...string) error // systemd.Do; nil: the endpoint is started in another way
}

// Check implements converge.Applier. It returns the change to make if the settings on disk differ from the item
// or the unit is not active, and otherwise "".
func (a *Applier) Check(ctx context.Context, item converge.Item) (change string, err error) {
	var want Spec
	if err := item.Decode(&want); err != nil {
		return "", err
	}
	text := fmt.Sprintf("answer the external balancer's health checks at %s", want.Listen)
	if have, err := a.Files.Spec(); err != nil || !reflect.DeepEqual(have, want) {
		return text, nil
	}
	if a.Systemctl != nil && a.Systemctl(ctx, "is-active", Unit) != nil {
		return text, ctx.Err()
	}
	return "", nil
}

// Apply implements converge.Applier. A running endpoint notices the new settings by itself.
func (a *Applier) Apply(ctx context.Context, item converge.Item) error {
	var want Spec
	if err := item.Decode(&want); err != nil {
		return err
	}
	if err := a.Files.WriteSpec(want); err != nil || a.Systemctl == nil {
		return err
	}
	return a.Systemctl(ctx, "start", Unit)
}

// Remove implements converge.Applier.
func (a *Applier) Remove(ctx context.Context, _ converge.Item) error {
	if a.Systemctl != nil {
		if err := a.Systemctl(ctx, "stop", Unit); err != nil {
			return err
		}
	}
	return a.Files.Remove()
}
