package unit

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
)

// ProgramState is what this server knows about a site's web application, or about one copy of a worker, since it booted.
type ProgramState struct {
	Domain  string    `json:"domain"`
	Name    string    `json:"name"` // site.Program.Name
	Running bool      `json:"running,omitempty"`
	Result  string    `json:"result,omitempty"` // how it last ended; "" if it never has
	Ended   time.Time `json:"ended,omitzero"`
	Status  int       `json:"status,omitempty"` // see AcceptedStatus; only ProgramStates sets it

	Warning string `json:"warning,omitempty"`  // about the release of a web application that has passed last
	OnTrial bool   `json:"on_trial,omitempty"` // a worker has yet to show that it can start
	Failure string `json:"failure,omitempty"`  // why a worker has failed its last trial
}

// ProgramsService is the service of a server's channel that takes a domain, and answers with its ProgramStates.
const ProgramsService = "site-programs"

func (u Units) programDir(domain string) string { return filepath.Join(u.SiteRun, "programs", domain) }

// ProgramState returns the state of one of a site's services or workers.
func (u Units) ProgramState(domain, service string) (state ProgramState) {
	_ = atomicfile.ReadJSON(filepath.Join(u.programDir(domain), service+".json"), &state) // It may never have run.
	return state
}

// PutProgramState stores what ProgramState returns. Only the daemon calls it.
func (u Units) PutProgramState(service string, state ProgramState) error {
	text, err := json.Marshal(state)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(u.programDir(state.Domain), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(u.programDir(state.Domain), service+".json"), text, 0o600)
}

// ForgetPrograms removes the states of a site's programs.
func (u Units) ForgetPrograms(domain string) error { return os.RemoveAll(u.programDir(domain)) }

// ProgramStates returns the states of a site's programs, or with "" those of all sites. It includes programs that were
// deleted.
func (u Units) ProgramStates(domain string) (states []ProgramState) {
	if domain == "" {
		domain = "*"
	} else if _, err := site.ParseDomain(domain); err != nil {
		return nil
	}
	paths, _ := filepath.Glob(filepath.Join(u.programDir(domain), "*.json")) // A domain has no special characters.
	supervised := u.DaemonRuns()
	for _, path := range paths {
		var state ProgramState
		if atomicfile.ReadJSON(path, &state) == nil {
			state.Running = state.Running && supervised
			state.Status, _ = u.AcceptedStatus(strings.TrimSuffix(filepath.Base(path), ".json"))
			states = append(states, state)
		}
	}
	return states
}
